//! Checks that the time of tier A grows linearly with the number of operations.

use std::time::Duration;

use ranch_platform::host::processor_time;

use crate::check::check;
use crate::history::{Action, Operation, Outcome};

/// Appends and reads of eight clients, with an occasional replacing write.
fn history(operations: u64) -> Vec<Operation> {
    let mut tokens: Vec<Vec<String>> = vec![Vec::new(); 64];
    let mut revisions = [0; 64];
    let mut history = Vec::new();
    for at in 0..operations {
        let scroll = (at % 64) as usize;
        let token = format!("{}-{at}", at % 8);
        let (action, outcome) = match at / 64 % 12 {
            last if last % 3 == 2 || at + 64 >= operations => {
                let (revision, tokens) = (Some(revisions[scroll]), tokens[scroll].clone());
                (Action::Read, Outcome::Seen { revision, tokens, applied: None })
            }
            0 => {
                tokens[scroll] = vec![token.clone()];
                (Action::Write(token), Outcome::Acked { revision: at + 1 })
            }
            _ => {
                tokens[scroll].push(token.clone());
                (Action::Append(token), Outcome::Acked { revision: at + 1 })
            }
        };
        if let Outcome::Acked { revision } = outcome {
            revisions[scroll] = revision;
        }
        let example = Operation::example(at * 10, Some(at * 10 + 25), action, outcome);
        history.push(Operation { client: (at % 8) as u32, scroll: scroll.to_string(), ..example });
    }
    history
}

fn measure(operations: u64) -> Duration {
    let history = history(operations);
    let (summary, used) = processor_time(|| check(&history).unwrap());
    assert_eq!(summary.acked + summary.reads, operations);
    used
}

#[test]
fn time_grows_with_the_operations() {
    let (small, large) = (measure(20_000), measure(320_000));
    // Sixteen times as many operations. The limit allows for cache effects, but not for quadratic
    // time.
    assert!(large < small * 80 + Duration::from_secs(2), "{small:?}, then {large:?}");
}
