//! Assigns each client its tenant and its address, in the same way for every target.

use super::BenchArgs;

/// The tenant and the address of one client, as indexes.
#[derive(Clone, Copy, Debug)]
pub struct Seat {
    pub tenant: usize,
    pub address: usize,
}

/// The seats of all clients. Consecutive clients have consecutive tenants, on which
/// [`fill`](super::load::fill) relies.
///
/// Unless tenants are pinned, the addresses have equal shares of all clients, and also of the
/// clients of each tenant.
pub fn seats(args: &BenchArgs, addresses: usize) -> impl Iterator<Item = Seat> {
    let (clients, tenants) = (args.clients as usize, args.tenants.unwrap_or(1) as usize);
    (0..clients).map(move |client| {
        let tenant = client % tenants;
        // Counting tenant by tenant keeps the shares equal if the numbers of tenants and addresses
        // have a common divisor.
        let of_earlier_tenants = tenant * (clients / tenants) + tenant.min(clients % tenants);
        let turn = if args.pin_tenants { tenant } else { of_earlier_tenants + client / tenants };
        Seat { tenant, address: turn % addresses }
    })
}

#[cfg(test)]
mod tests {
    use clap::Parser as _;

    use super::*;

    /// Counts the clients of each tenant at each of three addresses.
    fn counts(options: &str) -> Vec<[usize; 3]> {
        let args = BenchArgs::parse_from(format!("bench {options}").split(' '));
        let mut counts = vec![[0; 3]; args.tenants.unwrap() as usize];
        for seat in seats(&args, 3) {
            counts[seat.tenant][seat.address] += 1;
        }
        counts
    }

    fn is_even(counts: &[usize; 3]) -> bool {
        counts.iter().max().unwrap() - counts.iter().min().unwrap() <= 1
    }

    #[test]
    fn all_clients_and_those_of_each_tenant_are_spread_evenly() {
        for (clients, tenants) in [(192, 10), (192, 3), (64, 6), (11, 9), (3, 3), (2, 5), (7, 1)] {
            let counts = counts(&format!("--clients {clients} --tenants {tenants}"));
            let sums = [0, 1, 2].map(|address| counts.iter().map(|each| each[address]).sum());
            assert!(is_even(&sums) && counts.iter().all(is_even), "{counts:?}");
            assert_eq!(sums.iter().sum::<usize>(), clients);
        }
    }

    #[test]
    fn pinned_tenants_take_the_addresses_in_turn() {
        let counts = counts("--clients 9 --tenants 4 --pin-tenants");
        assert_eq!(counts, [[3, 0, 0], [0, 2, 0], [0, 0, 2], [2, 0, 0]]);
    }
}
