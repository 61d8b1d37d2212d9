//! Message retraction (XEP-0424).

use std::time::Duration;

use rookery_accounts::RouterConfig;
use rookery_storage::message_log::{ArchivePageQuery, ArchivePageResult, MessageLogPagingExt as _};

use super::fixture::{TestShards, run};

#[test]
fn a_retracted_message_is_replaced_by_a_tombstone_in_both_archives_by_xep0424_s4() {
    run(async {
        let shards = TestShards::new(RouterConfig::default()).await;
        let (here, there) = (shards.account(0, 0), shards.account(1, 0));
        let romeo = shards.connect(&here, "orchard").await;
        let mut juliet = shards.connect(&there, "balcony").await;
        shards.submit(&juliet, &["<presence/>"]);
        juliet.next().await;
        let correction = "<replace xmlns='urn:xmpp:message-correct:0' id='wrong'/>";
        let retract = "<retract xmlns='urn:xmpp:message-retract:1' id='wrong'/>";
        shards.submit(
            &romeo,
            &[
                &format!("<message to='{there}' type='chat' id='wrong'><body>1</body></message>"),
                &format!("<message to='{there}' type='chat' id='right'><body>2</body></message>"),
                &format!("<message to='{there}' type='chat' id='better'><body>3</body>{correction}</message>"),
                &format!("<message to='{there}' type='chat' id='retraction'>{retract}</message>"),
            ],
        );
        for id in ["wrong", "right", "better", "retraction"] {
            let message = juliet.next().await;
            assert!(message.contains(&format!("id='{id}'")), "{message}");
        }
        let everything = || ArchivePageQuery {
            limit: 10,
            ..ArchivePageQuery::default()
        };
        for account in [&here, &there] {
            let read = async || {
                let ArchivePageResult::Page(page) =
                    shards.log.page(account, everything()).await.unwrap()
                else {
                    panic!("no page");
                };
                let texts = page.rows.into_iter();
                let texts = texts.map(|row| String::from_utf8(row.payload.to_vec()).unwrap());
                texts.collect::<Vec<_>>()
            };
            // Poll the sender's archive, because its entries may be written after the recipient has got the messages.
            let mut texts = read().await;
            while texts.len() < 4 || texts[2].contains("<body>") {
                tokio::time::sleep(Duration::from_millis(5)).await;
                texts = read().await;
            }
            assert!(texts[0].contains("id='retraction'"), "{texts:?}");
            assert!(texts[1].contains("<body>2</body>"), "{texts:?}");
            assert!(texts[2].contains("id='retraction'"), "{texts:?}");
            assert!(texts[3].contains(retract), "{texts:?}");
        }
    });
}

#[test]
fn an_offline_message_that_is_not_archived_is_retracted_too() {
    run(async {
        let shards = TestShards::new(RouterConfig::default()).await;
        let away = shards.account(1, 0);
        let romeo = shards.connect(&shards.account(0, 0), "orchard").await;
        let message = |id: &str, content: &str| {
            let hint = "<no-permanent-store xmlns='urn:xmpp:hints'/>";
            format!("<message to='{away}' type='chat' id='{id}'>{content}{hint}</message>")
        };
        let stanzas = [
            message("wrong", "<body>1</body>"),
            message("right", "<body>2</body>"),
            message(
                "sorry",
                "<retract xmlns='urn:xmpp:message-retract:1' id='wrong'/>",
            ),
        ];
        shards.submit(&romeo, &stanzas.each_ref().map(String::as_str));
        shards.wait_settled().await;
        let rows = shards.log.read_owed(&away, None, 10).await.unwrap();
        let has_body = rows
            .iter()
            .map(|it| String::from_utf8_lossy(&it.payload).contains("<body>"));
        assert_eq!(has_body.collect::<Vec<_>>(), [false, true, false]);
    });
}
