//! Machines whose addresses change, and clones that look like them.

use super::{
    DISTRIBUTE_PACKAGE, Machines, WAIT_UNTIL_HEALTHY, assert_fails, output_of, with_machines,
};

const STOP: &str = "systemctl stop ranch-node ranch-router";

fn set_address(machines: &Machines, machine: &str, ip: &str) {
    output_of(machines, machine, &format!("ip -4 addr flush eth0; ip addr add {ip}/24 dev eth0"));
}

/// Keeps the services running until a command prints `text`.
fn wait_for(machines: &Machines, machine: &str, command: &str, text: &str) {
    let script = format!(
        "while ((SECONDS < 90)); do systemctl start ranch-node ranch-router
           said=$({command} 2>&1 || true); [[ $said == *'{text}'* ]] && exit; sleep 0.5
         done; echo \"$said\"; echo 'never printed: {text}'; false"
    );
    output_of(machines, machine, &script);
}

fn serves_at(machines: &Machines, machine: &str, ip: &str) {
    let (url, dir) = (format!("https://{ip}:1337"), "/var/lib/ranch");
    wait_for(machines, machine, &format!("grep -A3 '\"{machine}\"' {dir}/*/members.toml"), &url);
    let key = format!("--admin-key $(cat {dir}/admin.key)");
    let list = format!("ranch tenant list --url {url} --ca {dir}/identity/ca.crt {key}");
    wait_for(machines, machine, &list, "wilma");
}

#[test]
fn machines_follow_their_addresses_and_clones_stay_idle() {
    with_machines(|machines| {
        let run = |machine, command: &str| output_of(machines, machine, command);
        run("desk", DISTRIBUTE_PACKAGE);
        for machine in ["ranch1", "ranch2", "ranch3", "ranch4"] {
            run(machine, "dpkg -i ~/ranch_*.deb");
        }
        run("ranch4", "ranch init --addr 10.77.0.14");
        set_address(machines, "ranch4", "10.77.0.24");
        assert_eq!(run("ranch4", "systemctl --exit-status ranch-node"), "1\n");
        run("ranch4", STOP);
        assert_fails(machines, "ranch4", "timeout 30 ranch node", "cannot listen on 10.77.0.14");
        set_address(machines, "ranch4", "10.77.1.4");

        run("ranch1", "ranch init; ranch tenant add wilma");
        set_address(machines, "ranch1", "10.77.0.21");
        serves_at(machines, "ranch1", "10.77.0.21");
        for machine in ["ranch2", "ranch3"] {
            let token = run("ranch1", "ranch node token");
            run(machine, &format!("echo {} | ranch node join 10.77.0.21", token.trim()));
        }
        run("ranch1", WAIT_UNTIL_HEALTHY);

        // A majority moves, and one of them gets the other's address.
        set_address(machines, "ranch3", "10.77.0.23");
        set_address(machines, "ranch2", "10.77.0.13");
        wait_for(machines, "ranch3", "ss -ltn", "10.77.0.23:7100");
        serves_at(machines, "ranch2", "10.77.0.13");
        serves_at(machines, "ranch3", "10.77.0.23");

        let all = [("ranch1", "10.77.1.1"), ("ranch2", "10.77.1.2"), ("ranch3", "10.77.1.3")];
        for (machine, ip) in all {
            set_address(machines, machine, ip);
        }
        for (machine, _) in all {
            wait_for(machines, machine, "timeout 2 ranch status", "its address has changed");
        }
        assert_fails(machines, "ranch2", "ranch node reconnect https://10.77.1.1:1337", "URL");
        assert_fails(machines, "ranch2", "ranch node reconnect 10.77.1.1", "no answer from ranch3");
        run("ranch2", "ranch node reconnect 10.77.1.1 10.77.1.3");
        for (machine, ip) in all {
            serves_at(machines, machine, ip);
        }
        only_force_lets_a_clone_take_over(machines);
    });
}

fn only_force_lets_a_clone_take_over(machines: &Machines) {
    let run = |machine, command: &str| output_of(machines, machine, command);
    // A member recovers from a damaged address book by itself.
    run("ranch3", &format!("{STOP}; truncate -s 70 /var/lib/ranch/identity/addresses.toml"));
    wait_for(machines, "ranch3", "grep is_damaged /var/lib/ranch/*/addresses.toml", "false");
    serves_at(machines, "ranch3", "10.77.1.3");
    run("ranch3", STOP);
    let copy = "ssh root@ranch3 tar -cC / etc/ranch var/lib/ranch |
      ssh root@ranch4 'rm -r /var/lib/ranch; tar -xC /'";
    run("desk", copy);
    run("ranch1", "ranch tenant add later");
    wait_for(machines, "ranch3", "ranch status", "no problems");
    // With the original off, only its longer log gives the clone away.
    run("ranch3", &format!("ranch verify-state; {STOP}"));
    wait_for(machines, "ranch4", "ranch status", "is a copy of ranch3");

    run("ranch4", "ranch node reconnect --force");
    wait_for(machines, "ranch3", "ranch status", "is a copy of ranch3");
    wait_for(machines, "ranch4", "ranch status", "no problems");

    let damage = "echo 'its state is damaged' > /var/lib/ranch/ranch3/damaged.txt";
    run("ranch3", &format!("{STOP}; {damage}; systemctl start ranch-node"));
    assert_fails(machines, "ranch3", "ranch node reconnect --force", "run `ranch reset`");
}
