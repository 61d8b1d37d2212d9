//! Direct connections prepare the frequent statements, and connections to a pooler do not.

use rookery_storage::message_log::{AppendOutcome, MessageLog};
use rookery_storage_postgres::{PostgresConfig, PostgresStore};
use rookery_testkit::Postgres;

use crate::fixture::{
    Fixture, START, archived, config, message, open, pgbouncer, romeo, until_healthy,
};

const MESSAGES: u64 = 20;

/// Runs `body` in the server process of each append, with a table `seen` for its findings.
fn on_append(server: &Postgres, body: &str) {
    let sql = format!(
        "CREATE TABLE public.seen (finding text); GRANT INSERT ON public.seen TO rookery;
        CREATE FUNCTION public.observe() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN {body}; RETURN NULL; END $$;
        CREATE TRIGGER observe AFTER INSERT ON rookery.deduplication_ids FOR EACH ROW EXECUTE FUNCTION public.observe()"
    );
    server.sql(&sql).unwrap();
}

/// Appends messages one at a time, and checks that each is stored once.
async fn append_and_read(store: &PostgresStore) {
    let times = START..START + MESSAGES;
    for time in times.clone() {
        let row = message(&romeo(), time);
        let stored = [AppendOutcome::Stored(row.id)];
        assert_eq!(store.append(vec![row]).await.unwrap(), stored);
    }
    assert_eq!(archived(store, &romeo()).await, times.collect::<Vec<_>>());
}

/// Returns the application names of the appends, and the most prepared statements that any has seen.
async fn observe_appends(server: &Postgres, config: &PostgresConfig) -> String {
    let store = open(config).await;
    until_healthy(&store).await;
    on_append(
        server,
        "INSERT INTO public.seen SELECT current_setting('application_name') || ' ' || count(*) FROM pg_prepared_statements",
    );
    append_and_read(&store).await;
    let sql = "SELECT string_agg(DISTINCT split_part(finding, ' ', 1), ','), max(split_part(finding, ' ', 2)) FROM public.seen";
    server.sql(sql).unwrap()
}

#[tokio::test]
#[ignore = "cluster tier"]
async fn a_direct_connection_prepares_each_statement_once_and_keeps_its_name() {
    let server = Postgres::start().unwrap();
    let _standby = server.add_synchronous_standby().unwrap();
    let config = PostgresConfig {
        url: format!(
            "postgresql://rookery@{}/rookery?application_name=chat",
            server.address
        ),
        ..PostgresConfig::default()
    };
    // The append of one message, that of a batch for the log's creation, and the check of the standby.
    assert_eq!(observe_appends(&server, &config).await, "chat|3");
}

#[tokio::test]
#[ignore = "cluster tier"]
async fn nothing_is_prepared_behind_a_pooler_even_if_it_uses_the_same_name() {
    for parameters in ["", "application_name=rookery client_encoding=UTF8"] {
        let server = Postgres::start().unwrap();
        let (_pooler, url) = pgbouncer(&server, parameters);
        let config = PostgresConfig {
            url,
            ..config(&server)
        };
        assert_eq!(observe_appends(&server, &config).await, "rookery|0");
    }
}

#[tokio::test]
#[ignore = "cluster tier"]
async fn appends_succeed_although_the_server_forgets_prepared_statements() {
    let fixture = Fixture::new().await;
    on_append(&fixture.server, "DEALLOCATE ALL");
    append_and_read(&fixture).await;
}

#[tokio::test]
#[ignore = "cluster tier"]
async fn a_read_succeeds_after_a_migration_has_added_a_column_to_its_result() {
    let fixture = Fixture::new().await;
    append_and_read(&fixture).await;
    let before = archived(&*fixture, &romeo()).await;
    fixture.sql(
        "DO $$
        DECLARE
            old regprocedure := 'rookery.read_archive'::regproc;
            arguments text := pg_get_function_arguments(old);
            names text := (SELECT array_to_string(proargnames, ',') FROM pg_proc WHERE oid = old);
        BEGIN
            CREATE TABLE rookery.wider (LIKE rookery.message, added integer);
            ALTER FUNCTION rookery.read_archive RENAME TO read_narrower;
            EXECUTE format('CREATE FUNCTION rookery.read_archive(%s) RETURNS SETOF rookery.wider LANGUAGE sql AS %L',
                arguments, format('SELECT *, 1 FROM rookery.read_narrower(%s)', names));
        END $$",
    );
    for _ in 0..3 {
        assert_eq!(archived(&*fixture, &romeo()).await, before);
    }
}
