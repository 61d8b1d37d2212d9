//! XEP-0050: listed and unknown commands of a host.

use rookery_xml::Element;

use crate::fixture::TestHost;

fn text(element: &Element) -> String {
    String::from_utf8(element.to_bytes("").to_vec()).unwrap()
}

#[test]
fn the_host_lists_and_describes_its_commands_s2_2() {
    let fixture = TestHost::new();
    let node = "http://jabber.org/protocol/commands";
    let list = format!("<query xmlns='http://jabber.org/protocol/disco#items' node='{node}'/>");
    let list = text(&fixture.host_reply(&list));
    for command in [
        "urn:rookery:command:sessions",
        "urn:rookery:command:password",
    ] {
        assert!(list.contains(command), "{list}");
        let info =
            format!("<query xmlns='http://jabber.org/protocol/disco#info' node='{command}'/>");
        let info = text(&fixture.host_reply(&info));
        assert!(info.contains("type='command-node'"), "{info}");
    }
}

#[test]
fn an_unknown_command_is_item_not_found_s3_4() {
    let command = "<command xmlns='http://jabber.org/protocol/commands' node='fly'/>";
    let error = TestHost::new().set_on_host(command).unwrap().unwrap_err();
    assert_eq!(error.condition, rookery_stanza::Condition::ItemNotFound);
}
