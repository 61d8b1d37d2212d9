//! A subscriber's own archive, which merges the logs of its rooms with its chats.

use super::device::{Device, MESSAGES, between, body, groupchat};
use super::{Fixture, OTHER_ROOM, ROOM, numbered};
use crate::administration::fixture::run;

#[derive(Clone, Copy)]
enum Direction {
    Forwards,
    Backwards,
}

/// Pages through the archive, and returns the texts, oldest first.
async fn read(
    device: &mut Device,
    filter: &[(&str, &str)],
    size: usize,
    direction: Direction,
) -> Vec<String> {
    let mut texts = Vec::new();
    let mut cursor = match direction {
        Direction::Forwards => String::new(),
        Direction::Backwards => "<before/>".to_owned(),
    };
    loop {
        let page = device
            .archive("", filter, &format!("<max>{size}</max>{cursor}"))
            .await;
        let bodies = page.bodies().into_iter().map(str::to_owned);
        match direction {
            Direction::Forwards => {
                texts.extend(bodies);
                cursor = format!("<after>{}</after>", between(&page.fin, "<last>", "<"));
            }
            Direction::Backwards => {
                texts = bodies.chain(texts).collect();
                let first = between(between(&page.fin, "<first", "/first>"), ">", "<");
                cursor = format!("<before>{first}</before>");
            }
        }
        if page.fin.contains("complete='true'") {
            return texts;
        }
        assert_eq!(page.results.len(), size, "{}", page.fin);
        assert!(texts.len() < 1000, "paging does not end: {}", page.fin);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_own_archive_pages_through_rooms_and_chats_in_both_directions() {
    let mut test = Fixture::start(&["bob"]).await;
    test.owner.create(OTHER_ROOM).await;
    test.post("before the subscription").await;
    let mut bob = test.subscriber("bob").await;
    bob.subscribe(OTHER_ROOM).await;
    let sources = [ROOM, OTHER_ROOM, "owner@localhost"];
    let texts = sources.map(|it| numbered(it, 8));
    // Sent at once, so that the three logs get ids from the same instant.
    let mut burst = Vec::new();
    for ((hall, garden), chat) in texts[0].iter().zip(&texts[1]).zip(&texts[2]) {
        burst.push(groupchat(ROOM, hall));
        burst.push(groupchat(OTHER_ROOM, garden));
        burst.push(format!(
            "<message type='chat' to='bob@localhost'><body>{chat}</body></message>"
        ));
    }
    test.owner.send(&burst.concat()).await;
    for _ in &burst {
        bob.take(&["<body>"]).await;
    }

    let all = bob.archive("", &[], "").await;
    assert_eq!(all.results.len(), burst.len());
    for result in &all.results {
        assert_eq!(
            result.contains(MESSAGES),
            !body(result).starts_with("owner"),
            "{result}"
        );
    }
    for direction in [Direction::Forwards, Direction::Backwards] {
        for size in [1, 5, 24] {
            assert_eq!(read(&mut bob, &[], size, direction).await, all.bodies());
        }
        for (source, expected) in sources.into_iter().zip(&texts) {
            assert_eq!(
                &read(&mut bob, &[("with", source)], 3, direction).await,
                expected
            );
            let merged = all.bodies().into_iter().filter(|it| it.starts_with(source));
            assert_eq!(&merged.collect::<Vec<_>>(), expected);
        }
    }
    for filter in [
        ("end", "2001-01-01T00:00:00Z"),
        ("start", "2101-01-01T00:00:00Z"),
    ] {
        assert!(bob.archive("", &[filter], "").await.results.is_empty());
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_erased_message_is_neither_in_the_own_archive_nor_delivered() {
    let mut test = Fixture::start(&["bob", "carol"]).await;
    test.subscriber("bob").await.log_out().await;
    test.subscriber("carol").await.post(ROOM, "regretted").await;
    run(&test.server, &format!("room erase {ROOM} carol@localhost"));
    test.post("later").await;
    let mut bob = test.log_in("bob").await;
    bob.take(&["<body>later"]).await;
    bob.expect_no("<body>regretted").await;
    let page = bob.archive("", &[], "").await;
    assert!(page.bodies().contains(&"later") && !page.bodies().contains(&"regretted"));
}
