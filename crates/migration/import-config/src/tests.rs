//! Tests of the translation of ejabberd.yml.

use toml::Value;

use super::*;

const BASE: &str = "
hosts: [a.example, b.example]
acl: {local: {user_regexp: ''}, admin: {user: [root@a.example]}, loopback: {ip: [127.0.0.0/8]}}
access_rules: {local: {allow: local}, configure: {allow: admin}, c2s: [{deny: blocked}, allow]}
listen: [{port: 5269, module: ejabberd_s2s_in}]
";

/// Translates `0.yml`, beside which are `1.yml` and so on.
fn translate_files(files: &[&str]) -> Result<Translation, String> {
    let directory = tempfile::tempdir().unwrap();
    for (index, text) in files.iter().enumerate() {
        std::fs::write(directory.path().join(format!("{index}.yml")), text).unwrap();
    }
    translate(&directory.path().join("0.yml"))
}

fn translated(yaml: &str) -> Translation {
    translate_files(&[&format!("{BASE}{yaml}")]).unwrap()
}

/// The value at a dotted path, without quotes; empty if there is none.
fn setting(translation: &Translation, path: &str) -> String {
    let root = Value::Table(translation.toml.parse().unwrap());
    let value = path.split('.').try_fold(&root, |it, key| {
        key.parse::<usize>()
            .map_or(it.get(key), |index| it.get(index))
    });
    value
        .map(|it| it.to_string().replace('"', ""))
        .unwrap_or_default()
}

/// Checks lines of the form `YAML => KEY = VALUE`, in which `;` separates options.
fn check(cases: &str) {
    for case in cases.trim().lines() {
        let (yaml, expected) = case.trim().split_once(" => ").unwrap();
        let (key, value) = expected.split_once(" =").unwrap();
        assert_eq!(
            setting(&translated(&yaml.replace("; ", "\n")), key),
            value.trim(),
            "{case}"
        );
    }
}

#[test]
fn options_are_translated() {
    check("
        listen: [{port: 5222, ip: '::', module: ejabberd_c2s, access: c2s}] => listener.c2s.address = [0.0.0.0:5222, [::]:5222]
        listen: [{port: 1, module: ejabberd_service, hosts: {irc.a.example: {password: 12345678}}}] => component.0.secret = 12345678
        certfiles: [/c/a.example.crt, /c/b.example.key, /c/a.example.key, /c/b.example.crt] => tls.key = /c/a.example.key
        certfiles: [/c/a.pem, /etc/letsencrypt/live/b.example/*.pem] => host.1.tls.key = /etc/letsencrypt/live/b.example/privkey.pem
        auth_method: ldap; ldap_base: o=a; ldap_encrypt: tls => directory.0.ldap.servers = [ldaps://localhost:636]
        modules: {} => admin.accounts = [root@a.example]
        modules: {mod_mam: {}} => archive.max_age_days = 0
        modules: {mod_register: {}} => host.0.registration = true
        modules: {mod_muc: {min_message_interval: 0.4}} => muc.messages_per_second = 3
        modules: {mod_muc: {host: rooms.@HOST@}} => muc.domains = [rooms.a.example, rooms.b.example]
        modules: {mod_muc: {access_create: local}} => muc.create = accounts
        modules: {mod_muc: {access_create: {allow: {server: '@HOST@'}}}} => muc.create = host
        modules: {mod_http_upload: {put_url: 'https://u.example:5443/@HOST@'}} => listener.http.url = https://u.example:5443
        modules: {mod_http_upload: {}} => uploads.max_age_days = 0
        modules: {mod_stream_mgmt: {resume_timeout: 5 min}} => session.resume_timeout_seconds = 300
        shaper_rules: {max_user_offline_messages: {5000: admin, 100: all}} => router.offline_messages = 5000
        modules: {mod_mam: {}}; host_config: {b.example: {modules: {mod_ping: {}}}} => host.1.archive = false
        modules: {mod_mam: {}}; append_host_config: {b.example: {modules: {mod_ping: {}}}} => host.1.archive = true
        define_macro: {A: B, B: debug}; loglevel: A => log.level = debug
        define_keyword: {DIR: /c}; certfiles: ['@DIR@/a.pem'] => tls.key = /c/a.pem
        x: &level debug; loglevel: *level => log.level = debug
    ");
}

#[test]
fn defences_against_spam_are_translated() {
    check("
        modules: {mod_register: {redirect_url: 'https://@HOST@/join'}} => host.1.abuse.signup.url = https://b.example/join
        modules: {mod_register: {redirect_url: 'http://a.example'}} => host.0.abuse =
        modules: {mod_register: {registration_watchers: [root@a.example/pc]}} => host.0.abuse.signup.notify = [root@a.example]
        modules: {mod_register: {password_strength: 32}} => host.0.abuse.signup.min_password_length = 7
        modules: {mod_register: {access: [{deny: {user_glob: ['?', '??']}}, allow]}} => host.0.abuse.signup.name_pattern = .{3,}
        modules: {mod_register: {access: [{deny: blocked}, {deny: {user_regexp: '^..?$'}}, allow]}} => host.0.abuse.signup.name_pattern = .{3,}
        modules: {mod_register: {access: [{deny: {user_regexp: '^.{1,4}$'}}, allow]}} => host.0.registration = true
        modules: {mod_register: {access: {allow: {user_regexp: '^[a-z]+$'}}}} => host.0.abuse.signup.name_pattern = .*(?:^[a-z]+$).*
        modules: {mod_register: {}, mod_invites: {access_create_account: local}} => host.0.invitations = true
        modules: {mod_invites: {token_expire_seconds: 90000}} => features.invitations.days = 2
        modules: {mod_invites: {landing_page: auto}} => host.0.abuse.signup.invitation_page = true
        registration_timeout: 10 min => features.registration.window_seconds = 600
        modules: {mod_pres_counter: {}} => host.0.abuse.contacts.first_contacts = 5
        modules: {mod_pres_counter: {count: 10, interval: 1 hour}} => host.0.abuse.contacts.first_contacts_per_day = 240
        modules: {mod_block_strangers: {}} => features.strangers.messages = refuse
        modules: {mod_block_strangers: {allow_local_users: false}} => host.0.abuse.contacts.strangers = refuse
        modules: {mod_block_strangers: {allow_local_users: false, drop: false}} => host.0.abuse =
        modules: {mod_antispam: {spam_jids_file: /j}} => abuse.block_list = [{ file = /j, scope = [strangers] }]
        modules: {mod_antispam: {rtbl_services: [l.example]}} => abuse.block_list.0.node = l.example/spam_source_domains
        modules: {mod_antispam: {rtbl_services: [{l.example: {spam_source_domains_node: none}}]}} => abuse.block_list.0.node = l.example/muc_bans_sha256
        modules: {mod_antispam: {spam_urls_file: /u}} => abuse.phrase_file = /u
        modules: {mod_muc_rtbl: {rtbl_server: l.example}} => abuse.block_list = [{ node = l.example/muc_bans_sha256, scope = [rooms] }]
        modules: {mod_muc: {min_presence_interval: 4}} => host.0.abuse.rooms.guest_burst = 80
        modules: {mod_muc: {max_user_conferences: 20}} => host.0.abuse.rooms.per_account = 20
        modules: {mod_muc: {access_admin: configure}} => host.0.abuse.rooms.admins_own_rooms = true
    ");
    let welcome = translated("modules: {mod_register: {welcome_message: {body: Hello}}}");
    assert!(welcome.toml.contains("rookery motd set --welcome"));
}

#[test]
fn closed_access_stays_closed() {
    check("
        acl: {blocked: {user: x}}; listen: [{port: 1, module: ejabberd_c2s, access: c2s}] => listener.c2s.address = [127.0.0.1:1]
        listen: [{port: 1, module: ejabberd_service, access: local, hosts: {c.example: {password: 12345678}}}] => component =
        modules: {mod_register: {ip_access: {allow: loopback}}} => host.0.registration = false
        modules: {mod_register: {access: undefined}} => host.0.registration = false
        modules: {mod_register: {access: [{deny: {user_glob: 'a*'}}, allow]}} => host.0.registration = false
        modules: {mod_register: {access: [{deny: {user_regexp: '^.{9,}$'}}, allow]}} => host.0.registration = false
        modules: {mod_register: {access: {allow: {user_regexp: '^\\W+$'}}}} => host.0.registration = false
        modules: {mod_register: {redirect_url: 'http://a.example'}} => host.0.registration = false
        modules: {mod_register: {}, mod_invites: {access_create_account: configure}} => host.0.invitations =
        modules: {mod_muc: {access_admin: {allow: {user: other@a.example}}}} => host.0.abuse =
        modules: {mod_register: {captcha_protected: true}} => host.0.registration = false
        modules: {mod_register: {}}; auth_method: pam => host.0.registration = false
        modules: {mod_muc: {access: local}} => muc.domains = []
        modules: {mod_muc: {access_create: configure}} => muc.create = nobody
        modules: {mod_muc: {host: c.example, access_create: {allow: {server: '@HOST@'}}}} => muc.create = nobody
        modules: {mod_pubsub: {access_createnode: {allow: []}}} => pubsub.create = nobody
        modules: {mod_http_upload: {access: configure}} => uploads.enabled = false
        modules: {mod_proxy65: {access: none}} => listener.relay.address = []
        access_rules: {configure: {allow: [admin, loopback]}} => admin.accounts =
        auth_method: ldap; ldap_base: o=a; ldap_dn_filter: {'(a=b)': []} => directory.0.ldap.filter = (!(objectClass=*))
        s2s_access: none => federation.address =
        s2s_access: {allow: {server: c.example}} => federation.allow = [c.example]
        s2s_access: {deny: {server_glob: '*.c.example'}, allow: all} => federation.deny = [*.c.example]
        s2s_access: {deny: {server_regexp: spam}, allow: all} => federation.address =
        host_config: {b.example: {s2s_access: none}} => federation.address =
    ");
}

#[test]
fn unmatched_options_are_listed_without_their_values() {
    let translation = translated(
        r#"
sql_password: hunter2
"a\n[store]": hunter2
listen: [{port: 1, module: ejabberd_c2s, zlib: true}, {port: 2, module: mod_mqtt}]
modules: {mod_mix: {}, mod_ping: {send_pings: true}, mod_muc: {max_users: hunter2}}
host_config: {a.example: {language: de}}
"#,
    );
    for path in [
        "sql_password",
        "listen[ejabberd_c2s 1].zlib",
        "listen[mod_mqtt 2]",
        "modules.mod_mix",
        "modules.mod_ping.send_pings",
        "modules.mod_muc.max_users",
        "host_config.a.example.language",
    ] {
        let line = translation
            .unmatched
            .iter()
            .find(|it| it.starts_with(&format!("{path}: ")));
        assert!(translation.toml.contains(line.expect(path)));
    }
    assert!(!translation.toml.contains("hunter2"));
    assert_eq!(setting(&translation, "store"), "");
}

#[test]
fn includes_are_merged_and_filtered() {
    let main = "hosts: [a.example]\ninclude_config_file: {1.yml: {disallow: [loglevel]}}";
    let translation = translate_files(&[main, "hosts: [b.example]\nloglevel: debug"]).unwrap();
    assert_eq!(setting(&translation, "host.1.name"), "b.example");
    assert_eq!(setting(&translation, "log.level"), "");
}

#[test]
fn invalid_and_unbounded_input_is_refused() {
    let levels: Vec<_> = (1..25)
        .map(|n| format!("a{n}: &a{n} [*a{0}, *a{0}]\n", n - 1))
        .collect();
    let aliases = format!("a0: &a0 {}\n{}", "x".repeat(10_000), levels.concat());
    for (yaml, expected) in [
        (&*aliases, "too large"),
        (&"- ".repeat(1000), "too deeply"),
        ("a: &a [*a]", "too deeply"),
        ("define_macro: {A: [A, A]}\nhosts: A", "too deeply"),
        ("define_macro: {A: 'x@A@'}\nhosts: A", "too deeply"),
        ("include_config_file: 0.yml", "too deeply"),
        ("include_config_file: 1.yml", "1.yml"),
        ("hosts: [a\nb: {", "line"),
        ("", "no `hosts`"),
    ] {
        let error = translate_files(&[yaml]).unwrap_err();
        assert!(error.contains(expected), "{error}");
    }
}

#[test]
fn the_import_command_names_each_database_in_use() {
    let sql = "sql_type: pgsql\nsql_database: '@HOST@'\n";
    for (yaml, sources) in [
        ("modules: {mod_mam: {}}", ".yml MNESIA"),
        (
            "modules: {mod_mam: {db_type: sql}}",
            ".yml MNESIA a.example=SQL1 b.example=SQL2",
        ),
        (
            "default_db: sql\nmodules: {mod_http_upload: {}}",
            ".yml --uploads UPLOADS a.example=SQL1 b.example=SQL2",
        ),
        (
            "host_config: {b.example: {auth_method: sql}}",
            ".yml --host b.example MNESIA SQL",
        ),
    ] {
        let command = translated(&format!("{sql}{yaml}")).command;
        assert!(command[0].ends_with(sources), "{yaml}: {command:?}");
    }
}
