//! Recovery with the tools of PostgreSQL.

use std::fs;

use rookery_testkit::{Cluster, Postgres, Server, SharedStore};

use super::fixture::{
    MISMATCH, add_contact, chat, cluster_id, configure, done, from_page, options, refused, roster,
    run, until, until_ready, until_refusing, until_renewed,
};

async fn cluster(nodes: usize) -> Cluster {
    let store = SharedStore::Postgres(Postgres::start().unwrap());
    let started = Cluster::start_on(store, None, nodes, options(""));
    started.await.unwrap()
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cluster tier"]
async fn the_loss_of_the_very_last_write_makes_all_nodes_reload() {
    let cluster = cluster(2).await;
    let mut alice = cluster.nodes[1].log_in("alice", "phone").await.unwrap();
    add_contact(&mut alice, "kept").await;
    cluster.store.snapshot().unwrap();
    add_contact(&mut alice, "lost").await;
    cluster.store.roll_back().unwrap();
    for node in &cluster.nodes {
        until_renewed(node).await;
    }
    assert!(alice.ping("localhost").await.is_err());
    let contacts = roster(&cluster.nodes[0]).await;
    assert!(
        contacts.contains("kept") && !contacts.contains("lost"),
        "{contacts}"
    );
    chat(&cluster.nodes[0], &cluster.nodes[1]).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cluster tier"]
async fn a_copy_never_joins_the_original_and_can_be_adopted_beside_it() {
    let mut cluster = cluster(2).await;
    let [live, drill] = cluster.nodes.as_mut_slice() else {
        panic!("another number of nodes");
    };
    done(drill, &["node", "decommission", "--yes"]);
    drill.terminate().await.unwrap();
    cluster.store.snapshot().unwrap();
    // A restart writes a heartbeat that the copy lacks.
    live.replace(None).await.unwrap();
    fs::remove_dir_all(drill.data()).unwrap();
    configure(drill, |text| text.replace("/rookery?", "/snapshot?"));
    drill.launch().unwrap();
    until_refusing(drill, "uses another store").await;

    done(drill, &from_page("Adopt a store"));
    until_renewed(drill).await;
    assert_ne!(cluster_id(drill), cluster_id(live));
    done(drill, &["user", "delete", "bob@localhost"]);
    chat(live, live).await;
    assert_eq!(live.metric(MISMATCH).await.unwrap(), Some(0.0));
    let (_, health) = run(live, &["cluster", "check"]);
    assert!(health.contains("1 of 1 voters serve"), "{health}");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cluster tier"]
async fn a_read_only_database_is_backed_up_and_a_half_restored_one_is_not_served() {
    let database = Postgres::start().unwrap();
    let mut server = Server::start(options(&database.configuration()))
        .await
        .unwrap();
    server.terminate().await.unwrap();
    let backup = server.directory().join("backup");
    let file = backup.to_str().unwrap();
    fs::remove_dir_all(server.data()).unwrap();
    let read_only = "ALTER ROLE rookery SET default_transaction_read_only";
    database.sql(&format!("{read_only} = on")).unwrap();
    let printed = done(&server, &["backup", "create", file]);
    assert!(
        printed.contains("accounts: 2") && printed.contains("warning"),
        "{printed}"
    );

    let refuse_bob = format!(
        "{read_only} = off; DELETE FROM rookery.entities;
        ALTER TABLE rookery.entities ADD CONSTRAINT broken CHECK (localpart <> 'bob')"
    );
    database.sql(&refuse_bob).unwrap();
    let restore = ["backup", "restore", "--if-empty", file];
    let (code, text) = run(&server, &restore);
    assert!(
        code == 1 && text.contains("run the command again"),
        "{text}"
    );
    server.launch().unwrap();
    until_refusing(&server, "being restored").await;
    database
        .sql("ALTER TABLE rookery.entities DROP CONSTRAINT broken")
        .unwrap();
    done(&server, &restore);
    until_ready(&server).await;
    chat(&server, &server).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cluster tier"]
async fn the_backup_of_a_standby_without_a_primary_deletes_no_other() {
    let (mut primary, folder) = (Postgres::start().unwrap(), tempfile::tempdir().unwrap());
    let standby = primary.add_synchronous_standby().unwrap();
    let settings = format!(
        "{}\n[backup]\ndirectory = '{}'\n",
        primary.configuration(),
        folder.path().display()
    );
    let mut server = Server::start(options(&settings)).await.unwrap();
    server.terminate().await.unwrap();
    let old = folder.path().join("manual-20200101T000000Z.backup");
    fs::write(&old, "old").unwrap();
    primary.stop();
    let has_lost_primary = "SELECT NOT EXISTS (SELECT FROM pg_stat_wal_receiver)";
    standby.set("primary_conninfo", "").unwrap();
    standby.wait_for(has_lost_primary).unwrap();
    configure(&server, |text| text.replace(&primary.url(), &standby.url()));
    let (code, text) = run(&server, &["backup", "create", "--keep", "1"]);
    assert!(code == 5 && text.contains("may be outdated"), "{text}");
    assert!(old.exists());
    let listed = done(&server, &["backup", "list"]);
    assert!(listed.contains(".outdated.backup: outdated"), "{listed}");
    refused(
        &server,
        &["backup", "verify", "--from", "latest"],
        "manual-20200101T000000Z.backup: ",
    );
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cluster tier"]
async fn a_node_that_cannot_see_the_standbys_waits_and_leaves_the_store_alone() {
    let primary = Postgres::start().unwrap();
    let _standby = primary.add_synchronous_standby().unwrap();
    let settings = primary.configuration().replace("restart", "failover");
    let mut server = Server::start(options(&settings)).await.unwrap();
    server.terminate().await.unwrap();
    primary.sql("REVOKE pg_monitor FROM rookery").unwrap();
    let last_write = || {
        primary
            .sql("SELECT max(written) FROM rookery.receipts")
            .unwrap()
    };
    let before = last_write();
    server.launch().unwrap();
    until(&server, async || {
        let probe = server.get("/readyz").await;
        probe.is_ok_and(|(status, text)| status == 503 && text.contains("GRANT pg_monitor"))
    })
    .await;
    assert_eq!(last_write(), before);
    primary.sql("GRANT pg_monitor TO rookery").unwrap();
    until_ready(&server).await;
    chat(&server, &server).await;
}
