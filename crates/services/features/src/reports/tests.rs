//! Tests of reports from local users and from other servers.

use rookery_extension::SenderRelationToAccount;
use rookery_stanza::{Condition, StanzaError, ns};
use rookery_storage::{AccountRecordStore as _, reports};

use super::payload::truncate;
use super::*;
use crate::fixture::TestHost;

fn block(report: &str) -> String {
    format!(
        "<block xmlns='urn:xmpp:blocking'><item jid='romeo@example.net'>\
         <report xmlns='urn:xmpp:reporting:1' {report}</report></item></block>"
    )
}

fn fixture(config: AbuseReportsConfig) -> TestHost {
    TestHost::with_config(&crate::FeaturesConfig {
        reports: config,
        ..crate::FeaturesConfig::default()
    })
}

fn forwarding() -> AbuseReportsConfig {
    AbuseReportsConfig {
        forward_to: vec!["abuse@montague.lit".to_owned()],
        ..AbuseReportsConfig::default()
    }
}

/// Sends a block request and returns the report messages that it triggers.
fn messages(fixture: &TestHost, block: &str) -> Vec<Stanza> {
    assert_eq!(
        fixture.set_on_account(block, SenderRelationToAccount::Own),
        Some(Ok(None))
    );
    let sent = fixture
        .orders()
        .into_iter()
        .filter_map(|order| match order {
            FeatureAction::Send(stanza) => Some(stanza),
            _ => None,
        });
    sent.collect()
}

fn counted(fixture: &TestHost, reason: &str) -> bool {
    let series = format!("rookery_abuse_reports_total{{reason=\"{reason}\"}} 1\n");
    fixture.metrics.render().contains(&series)
}

fn reported(message: &Stanza) -> Element {
    let block = message.child("block", BLOCKING).unwrap().unwrap();
    let item = block.child("item", BLOCKING).unwrap();
    assert_eq!(item.attribute("jid"), Some("romeo@example.net"));
    item.child("report", NAMESPACE).unwrap().clone()
}

#[test]
fn host_announces_reporting_by_s3() {
    assert!(TestHost::new().host_announces("urn:xmpp:reporting:1"));
}

#[test]
fn a_remote_report_about_a_local_account_is_forwarded_to_the_operators_by_s5() {
    let fixture = fixture(forwarding());
    let receive = |payload: &str| {
        fixture.received_at_host(&format!(
            "<message from='example.net' to='montague.lit'>{payload}</message>"
        ))
    };
    let about_others = block("reason='urn:xmpp:reporting:spam'>");
    assert!(receive(&about_others).is_none());
    let in_block = about_others.replace("example.net", "montague.lit");
    let alone = "<report xmlns='urn:xmpp:reporting:1' reason='urn:xmpp:reporting:spam'>\
                 <jid xmlns='urn:xmpp:jid:0'>juliet@montague.lit</jid></report>";
    for (payload, name) in [(in_block.as_str(), "romeo"), (alone, "juliet")] {
        let sent = receive(payload).unwrap();
        let [message] = &sent[..] else {
            panic!("{sent:?}")
        };
        assert_eq!(message.from, Jid::parse("montague.lit").ok());
        assert_eq!(message.to, Jid::parse("abuse@montague.lit").ok());
        let body = message.child("body", ns::CLIENT).unwrap().unwrap();
        assert_eq!(
            body.text(),
            format!("example.net reports {name}@montague.lit: urn:xmpp:reporting:spam")
        );
    }
    let counted = "rookery_abuse_reports_received_total{reason=\"spam\"} 2\n";
    assert!(fixture.metrics.render().contains(counted));
    assert!(receive(alone).unwrap().is_empty());
}

#[test]
fn remote_reports_are_rate_limited_and_accepted_only_from_servers() {
    let report = block("reason='urn:xmpp:reporting:spam'>").replace("example.net", "montague.lit");
    let of_person =
        format!("<message from='tybalt@example.net' to='montague.lit'>{report}</message>");
    assert!(fixture(forwarding()).received_at_host(&of_person).is_none());
    let mut forwarded = ReportForwardLimiter::default();
    assert_eq!((0..100).filter(|now| forwarded.take(*now)).count(), 20);
    assert!(forwarded.take(60_000));
}

#[test]
fn reports_are_counted_by_reason_by_s4() {
    for (report, reason) in [
        ("reason='urn:xmpp:reporting:spam'>", "spam"),
        ("reason='urn:xmpp:reporting:abuse'>", "abuse"),
        ("reason='urn:example:noise'>", "other"),
        (">", "missing"),
    ] {
        let fixture = TestHost::new();
        assert!(
            messages(&fixture, &block(report)).is_empty(),
            "not forwarded"
        );
        assert!(counted(&fixture, reason), "{reason}");
    }
}

#[test]
fn a_report_goes_to_the_server_of_the_reported_address_if_the_reporter_allows_that_by_s5() {
    let allowed = block("reason='urn:xmpp:reporting:spam'><report-origin/>");
    let sent = messages(&TestHost::new(), &allowed);
    let [message] = &sent[..] else {
        panic!("{sent:?}")
    };
    assert_eq!(message.to, Jid::parse("example.net").ok());
    assert_eq!(
        message.from,
        Jid::parse("montague.lit").ok(),
        "the reporter stays anonymous"
    );
    let config = AbuseReportsConfig {
        forward_to_origin: false,
        ..AbuseReportsConfig::default()
    };
    assert!(messages(&fixture(config), &allowed).is_empty());
}

#[test]
fn reports_are_forwarded_to_the_operators() {
    let fixture = fixture(forwarding());
    let report = "reason='urn:xmpp:reporting:spam'>\
        <text xml:lang='en'>Never came trouble to my house like this.</text>\
        <stanza-id xmlns='urn:xmpp:sid:0' by='romeo@example.net' id='28482'/>";
    let sent = messages(&fixture, &block(report));
    let [message] = &sent[..] else {
        panic!("{sent:?}")
    };
    assert_eq!(message.to, Jid::parse("abuse@montague.lit").ok());
    assert_eq!(message.from, Jid::parse("juliet@montague.lit").ok());
    let body = message.child("body", ns::CLIENT).unwrap().unwrap();
    assert!(body.text().contains("romeo@example.net"));
    assert!(
        body.text()
            .ends_with("Never came trouble to my house like this.")
    );
    let report = reported(message);
    assert_eq!(report.attribute("reason"), Some("urn:xmpp:reporting:spam"));
    let id = report.child("stanza-id", ns::STANZA_ID).unwrap();
    assert_eq!(id.attribute("id"), Some("28482"));
}

#[test]
fn a_block_applies_even_if_its_report_is_malformed_by_s6() {
    for report in [
        ">",
        "reason='urn:xmpp:reporting:spam'>",
        "reason=''><text/><odd/>",
    ] {
        let fixture = TestHost::new();
        messages(&fixture, &block(report));
        let list = "<blocklist xmlns='urn:xmpp:blocking'/>";
        assert_eq!(
            fixture
                .account_reply(list, SenderRelationToAccount::Own)
                .children()
                .count(),
            1
        );
    }
}

#[test]
fn request_that_is_refused_reports_nothing_by_s6() {
    let fixture = fixture(forwarding());
    let bad = block("reason='urn:xmpp:reporting:spam'>").replace("romeo@example.net", "@");
    let refused: StanzaError = Condition::JidMalformed.into();
    assert_eq!(
        fixture.set_on_account(&bad, SenderRelationToAccount::Own),
        Some(Err(refused))
    );
    assert!(fixture.orders().is_empty());
    assert!(!counted(&fixture, "spam"));
}

#[test]
fn forwarded_text_and_stanza_ids_are_bounded() {
    let fixture = fixture(AbuseReportsConfig {
        max_text_bytes: 5,
        max_stanza_ids: 2,
        ..forwarding()
    });
    let ids = "<stanza-id xmlns='urn:xmpp:sid:0' by='romeo@example.net' id='1'/>".repeat(3);
    let report = format!("reason='urn:xmpp:reporting:abuse'>{ids}<text>dépêche</text>");
    let report = reported(&messages(&fixture, &block(&report))[0]);
    assert_eq!(report.child("text", NAMESPACE).unwrap().text(), "dép");
    let ids = report
        .children()
        .filter(|child| child.name() == "stanza-id");
    assert_eq!(ids.count(), 2);
}

#[test]
fn forwarded_reports_per_request_are_bounded() {
    let fixture = fixture(AbuseReportsConfig {
        max_reports: 2,
        ..forwarding()
    });
    let item = |n| {
        format!(
            "<item jid='a{n}@example.net'>\
             <report xmlns='urn:xmpp:reporting:1' reason='urn:xmpp:reporting:spam'/></item>"
        )
    };
    let items: String = (0..5).map(item).collect();
    let block = format!("<block xmlns='urn:xmpp:blocking'>{items}</block>");
    assert_eq!(messages(&fixture, &block).len(), 2);
}

#[test]
fn an_invalid_forward_address_is_reported_with_its_key() {
    let config = AbuseReportsConfig {
        forward_to: vec!["mailto:@".to_owned()],
        ..AbuseReportsConfig::default()
    };
    let error = config.validate().unwrap_err().to_string();
    assert!(
        error.starts_with("features.reports.forward_to has \"mailto:@\""),
        "{error}"
    );
}

#[test]
fn text_is_truncated_at_a_character_boundary() {
    assert_eq!(truncate("é", 1), "");
    assert_eq!(truncate("éa", 2), "é");
    assert_eq!(truncate("abc", 5), "abc");
}

#[test]
fn a_report_of_version_0_is_forwarded_in_the_current_form() {
    for (child, reason) in [("<spam/>", "spam"), ("<abuse/>", "abuse"), ("", "abuse")] {
        let fixture = fixture(forwarding());
        let legacy = block(&format!(">{child}<text>words</text>")).replace(":1'", ":0'");
        let report = reported(&messages(&fixture, &legacy)[0]);
        let expected = format!("urn:xmpp:reporting:{reason}");
        assert_eq!(report.attribute("reason"), Some(expected.as_str()));
        assert_eq!(report.child("text", NAMESPACE).unwrap().text(), "words");
        assert!(counted(&fixture, reason));
        let remote = legacy.replace("example.net", "montague.lit");
        let remote = format!("<message from='example.net' to='montague.lit'>{remote}</message>");
        assert_eq!(fixture.received_at_host(&remote).unwrap().len(), 1);
    }
}

#[test]
fn a_forwarded_stanza_id_is_valid_and_names_the_reporter_only_to_the_operator() {
    let ids = [
        "id='1'",
        "id='2' by=''",
        "id='3' by='@'",
        "id='4' by='juliet@montague.lit'",
        "by='a@b'",
        "id=''",
    ];
    let ids = ids.map(|it| format!("<stanza-id xmlns='urn:xmpp:sid:0' {it}/>"));
    let report = format!(
        "reason='urn:xmpp:reporting:spam'><report-origin/>{}",
        ids.concat()
    );
    let sent = messages(&fixture(forwarding()), &block(&report));
    let by = |message| {
        let report = reported(message);
        let by = report
            .children()
            .map(|it| it.attribute("by").unwrap().to_owned());
        by.collect::<Vec<_>>()
    };
    let romeo = "romeo@example.net";
    assert_eq!(by(&sent[0]), [romeo, romeo, romeo, "juliet@montague.lit"]);
    assert_eq!(by(&sent[1]), [romeo; 4]);
}

#[tokio::test]
async fn an_account_keeps_a_bounded_number_of_reports_and_none_displaces_another() {
    let host = VirtualHost::new(BareJid::from_prepared("montague.lit"));
    let fixture = TestHost::with_host(host);
    for number in 0..storing::MAX_REPORTS_PER_USER + 3 {
        let report = block("reason='urn:xmpp:reporting:spam'>");
        messages(&fixture, &report.replace("romeo", &format!("r{number}")));
    }
    let juliet = BareJid::from_prepared("juliet@montague.lit");
    let stored = fixture.store.read_data(&juliet, reports::USER_KIND, None);
    let stored = stored.await.unwrap();
    assert_eq!(stored.len(), storing::MAX_REPORTS_PER_USER);
    assert!(stored.iter().any(|it| it.name == "r0@example.net"));
    let metrics = fixture.metrics.render();
    assert!(metrics.contains("rookery_abuse_reports_dropped_total 3\n"));
}

#[test]
fn one_server_cannot_use_up_the_others_share_of_stored_reports() {
    let mut recent = RecentServerReports::default();
    let mut note = |reporter: &str, account: usize, time| {
        recent.note(&AbuseReport {
            reporter: reporter.to_owned(),
            reported: format!("{account}@montague.lit"),
            time,
            ..AbuseReport::default()
        })
    };
    let stored = (0..1000).filter(|it| note("a.example", *it, 0) == Novelty::New);
    assert_eq!(stored.count(), 100);
    assert_eq!(note("a.example", 0, 0), Novelty::Duplicate);
    assert_eq!(note("b.example", 0, 0), Novelty::New);
    assert_eq!(note("a.example", 999, 3_600_000), Novelty::New);
}

#[test]
fn a_report_expires_after_its_days() {
    let (report, day) = (AbuseReport::default(), 24 * 60 * 60 * 1000);
    assert!(!report.is_expired(30, 30 * day - 1));
    assert!(report.is_expired(30, 30 * day) && report.is_expired(0, 0));
}
