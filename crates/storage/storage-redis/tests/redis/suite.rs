//! Runs the store conformance suites against a single Redis server.

use crate::servers::RedisFixture;

rookery_storage_suite::message_log_suite! { #[ignore = "cluster tier"] async || RedisFixture::standalone().await }
rookery_storage_suite::store_suite! { #[ignore = "cluster tier"] async || RedisFixture::standalone().await }
rookery_storage_suite::store_suite! { @ #[ignore = "cluster tier"] async || RedisFixture::standalone().await, claims:
    the_first_claim_wins
    a_released_claim_is_free
    an_announcement_holds_until_it_is_replaced_or_expires
}
