//! R3: a refusal is final, and leaves its idempotency key unused.

use std::time::Duration;

use ranch_chaos::Client;
use ranch_proto::CommandKind;
use ranch_proto::schema::request::Body;
use ranch_sim::cluster::{ADMIN_KEY, Host};
use tokio::time::sleep;

use crate::ranch::{ROUTERS, embed_routers, simulate_with};

const PAUSE: Duration = Duration::from_millis(300);
const WRITE: &str = "PUT write/job?tenant=ann x";
const DELETE: &str = "DELETE delete/job?tenant=ann";
const ADD: &str = r#"POST admin/tenants/add {"tenant_id":"bob"}"#;

/// Sends `METHOD PATH BODY` as an administrator.
async fn send(router: Host, request: &str, headers: &[(&str, &str)]) -> u16 {
    let mut words = request.splitn(3, ' ');
    let (method, path) = (words.next().unwrap().parse().unwrap(), words.next().unwrap());
    let (path, body) = (format!("/api/v2/{path}"), words.next().unwrap_or_default().to_owned());
    let mut client = Client::new(router.http_addr(), Some(ADMIN_KEY));
    client.send(method, &path, headers, body).await.unwrap().status
}

/// An atomic batch whose first write requires that there is no job.
fn batch(writes: usize, bytes: usize) -> String {
    let write =
        |name: &str| serde_json::json!({"op": "write", "c": name, "text": "x".repeat(bytes)});
    let mut ops: Vec<_> = (0..writes).map(|number| write(&format!("n{number}"))).collect();
    (ops[0]["c"], ops[0]["if_rev"]) = ("job".into(), 0.into());
    format!("POST batch?tenant=ann {}", serde_json::json!({ "ops": ops }))
}

#[test]
fn a_refusal_stops_earlier_attempts_but_not_later_ones() {
    simulate_with(embed_routers, async |ranch| {
        let [second, third, _, first] = ROUTERS;
        ranch.start_router().await;
        ranch.add_record("ann", None).await;
        for request in ["PUT write/draft?tenant=ann x", WRITE, ADD] {
            assert!(send(second, request, &[]).await < 300, "{request}");
        }
        // Each request is refused until the second one has run, and then restores the obstacle.
        let cases = [
            (batch(1, 1), DELETE),
            (batch(2, 400_000), DELETE),
            (batch(3_000, 1), DELETE),
            (batch(2_000, 400), DELETE),
            ("POST move?tenant=ann&from=draft&to=job".to_owned(), DELETE),
            (ADD.to_owned(), "DELETE admin/tenants/bob?purge=true"),
        ];
        for (case, (request, remedy)) in cases.iter().enumerate() {
            let key = case.to_string();
            let attempt = async |router| send(router, request, &[("idempotency-key", &key)]).await;
            ranch.cluster.lose_requests(move |from, _, request| match &request.body {
                // A router waits for a lost part for longer than the client does.
                Some(Body::Command(command)) => {
                    from == first && !matches!(command.kind, CommandKind::Stage(_))
                }
                body => from == first && matches!(body, Some(Body::Meta(_))),
            });
            let (abandoned, ()) = tokio::join!(attempt(first), async {
                sleep(PAUSE).await;
                assert!(matches!(attempt(second).await, 409 | 412), "case {case}");
                assert!(send(second, remedy, &[]).await < 300, "case {case}");
                ranch.cluster.heal();
            });
            assert_eq!(abandoned, 503, "an abandoned attempt was applied in case {case}");
            assert!(attempt(third).await < 300, "case {case}");
        }
    });
}

#[test]
fn the_numbers_of_a_client_order_attempts_that_arrive_late() {
    simulate_with(embed_routers, async |ranch| {
        ranch.add_record("ann", None).await;
        assert_eq!(send(ROUTERS[0], WRITE, &[]).await, 200);
        let attempt = async |router, number| {
            let headers = [("idempotency-key", "1"), ("x-ranch-attempt", number)];
            send(router, &batch(1, 1), &headers).await
        };
        assert_eq!(attempt(ROUTERS[0], "2").await, 412);
        assert_eq!(send(ROUTERS[0], DELETE, &[]).await, 200);
        sleep(PAUSE).await;
        for router in &ROUTERS[..2] {
            assert_eq!(attempt(*router, "1").await, 503);
        }
        assert_eq!(attempt(ROUTERS[1], "3").await, 200);
        assert_eq!(attempt(ROUTERS[0], "1").await, 200, "a used key repeats its answer");
    });
}

#[test]
fn an_immediate_resend_through_another_router_passes_although_its_commit_is_slow() {
    simulate_with(embed_routers, async |ranch| {
        ranch.add_record("ann", None).await;
        assert_eq!(send(ROUTERS[0], WRITE, &[]).await, 200);
        for (key, fsync_ms) in [("1", 30), ("2", 40), ("3", 50)] {
            let attempt =
                async |router| send(router, &batch(1, 1), &[("idempotency-key", key)]).await;
            ranch.set_fsync_ms(20);
            assert_eq!(attempt(ROUTERS[0]).await, 412);
            ranch.set_fsync_ms(fsync_ms);
            assert_eq!(attempt(ROUTERS[1]).await, 412);
        }
    });
}

#[test]
fn a_router_refuses_a_folder_operation_only_if_no_attempt_takes_effect() {
    const MOVE: &str = "POST move?tenant=ann&from=a/&to=b/";
    const EXCLUDE: &str = r#"PATCH admin/tenants/ann {"embeddings_exclude":[{"in":"a/own/"}]}"#;
    const HIDE: &str = "PUT write/a/own/note?tenant=ann x";

    simulate_with(embed_routers, async |ranch| {
        ranch.add_record("ann", None).await;
        let attempt = async |number| {
            send(ROUTERS[0], MOVE, &[("idempotency-key", "1"), ("x-ranch-attempt", number)]).await
        };
        for request in ["PUT write/a/note?tenant=ann x", EXCLUDE, HIDE] {
            assert_eq!(send(ROUTERS[0], request, &[]).await, 200, "{request}");
        }
        assert_eq!(attempt("2").await, 409);
        assert_eq!(send(ROUTERS[0], "DELETE delete/a/own/note?tenant=ann", &[]).await, 200);
        for (number, status) in [("1", 503), ("first", 400), ("3", 200)] {
            assert_eq!(attempt(number).await, status, "attempt {number}");
        }
        assert_eq!(send(ROUTERS[0], HIDE, &[]).await, 200);
        assert_eq!(attempt("4").await, 200, "a retry gets the first answer");
    });
}
