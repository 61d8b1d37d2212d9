//! Lists and deletes uploaded files.

use rookery_testkit::{Server, http};
use serde_json::json;

use super::fixture::{TENANT, expect, options, request, run, try_run};

#[tokio::test(flavor = "multi_thread")]
async fn a_file_is_listed_and_deleted_by_its_url() {
    let server = Server::start(options()).await.unwrap();
    let mut alice = server.log_in("alice", "phone").await.unwrap();
    let slot = "<iq type='get' id='s' to='localhost'><request xmlns='urn:xmpp:http:upload:0' filename='a.txt' size='5'/></iq>";
    alice.send(slot).await.unwrap();
    let reply = expect(&mut alice, "id='s'").await.replace("&amp;", "&");
    let put = reply
        .split("<put url='")
        .nth(1)
        .unwrap()
        .split('\'')
        .next()
        .unwrap();
    let put = &format!("/upload/{}", put.split_once("/upload/").unwrap().1);
    let get = put.split('?').next().unwrap();
    let status = async |method, path, body: &[u8]| {
        http::request(server.http, method, path, "", body)
            .await
            .unwrap()
            .status
    };
    assert_eq!(
        (
            status("PUT", put, b"hello").await,
            status("GET", get, b"").await
        ),
        (201, 200)
    );

    let listed = run(&server, "file list alice@localhost")["files"].clone();
    assert!(
        listed[0]["bytes"] == 5 && get.contains(listed[0]["file"].as_str().unwrap()),
        "{listed}"
    );
    assert_eq!(
        run(&server, "user show alice@localhost")["uploaded_bytes"],
        5
    );
    for (owner, expected) in [(json!(null), 400), (json!("bob@localhost"), 409)] {
        assert_eq!(
            request(
                &server,
                TENANT,
                "delete_file",
                &json!({ "file": get, "jid": owner })
            )
            .await
            .0,
            expected
        );
    }
    let delete = format!("file delete http://localhost{get}");
    run(&server, &delete);
    assert_eq!(
        (status("GET", get, b"").await, try_run(&server, &delete).0),
        (404, 3)
    );
}
