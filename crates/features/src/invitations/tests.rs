//! XEP-0401, XEP-0379: invitation links and automatic approval.

use rookery_extension::Order;
use rookery_stanza::Condition;
use rookery_stanza::payload::data_form::Form;

use crate::fixture::{Scene, montague, stanza};

const INVITE: &str =
    "<command xmlns='http://jabber.org/protocol/commands' node='urn:xmpp:invite#invite'/>";

/// The link and its expiry time.
fn invite(scene: &Scene) -> (String, String) {
    let answer = scene.tell_host(INVITE).unwrap().unwrap().unwrap();
    let form = answer.children().find_map(Form::parse).unwrap();
    let text = |name| form.value(name).unwrap().to_owned();
    (text("uri"), text("expire"))
}

fn token(link: &str) -> &str {
    let (_, token) = link.split_once("preauth=").unwrap();
    token.split(';').next().unwrap()
}

fn request(scene: &Scene, token: &str) -> Option<Vec<Order>> {
    let request = format!(
        "<presence type='subscribe' from='romeo@montague.lit' to='juliet@montague.lit'>\
         <preauth xmlns='urn:xmpp:pars:0' token='{token}'/></presence>"
    );
    scene.requested(&stanza(&request))
}

#[test]
fn a_link_names_the_user_and_whether_accounts_are_made_with_it_s5_1() {
    let scene = Scene::new();
    scene.at(0);
    let (link, until) = invite(&scene);
    assert!(
        link.starts_with("xmpp:juliet@montague.lit?roster;preauth="),
        "{link}"
    );
    assert!(!link.contains("ibr"), "{link}");
    assert_eq!(until, "1970-01-08T00:00:00Z");
    let scene = Scene::with_host(rookery_extension::Host {
        invitations: true,
        ..montague()
    });
    assert!(invite(&scene).0.ends_with(";ibr=y"));
}

#[test]
fn a_token_approves_one_contact_until_it_expires_xep0379_s5_2() {
    let scene = Scene::new();
    scene.at(0);
    let (link, _) = invite(&scene);
    scene.load_again();
    assert!(request(&scene, "ABC").is_none());
    scene.at(7 * 24 * 60 * 60 * 1000);
    assert!(request(&scene, token(&link)).is_none());
    scene.at(1);
    assert!(request(&scene, token(&link)).is_some());
    assert!(request(&scene, token(&link)).is_none());
    scene.load_again();
    assert!(request(&scene, token(&link)).is_none());
}

#[test]
fn an_account_has_so_many_open_invitations() {
    let mut config = crate::Config::default();
    config.invitations.per_account = 1;
    let scene = Scene::with_config(&config);
    scene.at(0);
    invite(&scene);
    let refused = scene.tell_host(INVITE).unwrap().unwrap_err();
    assert_eq!(refused.condition, Condition::ResourceConstraint);
    scene.at(u64::from(u32::MAX));
    invite(&scene);
}
