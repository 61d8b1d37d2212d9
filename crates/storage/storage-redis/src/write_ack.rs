//! Decides when a Redis write is acknowledged. Each batch ends with a dummy write (the *mark*), and then waits until
//! the configured number of replicas have that write.
//!
//! The dummy write is needed because `WAIT` and `WAITAOF` cover only the writes up to the last one
//! on their own connection. A batch may write nothing, for example a retry whose data was already
//! written over another connection. Without the dummy write, the batch could then be acknowledged
//! before that data is replicated.

use redis::{Pipeline, Value};

use crate::config::{RedisConfig, RedisDurability};

/// The replication and disk sync that a Redis write needs before it is acknowledged.
#[derive(Clone, Copy, Debug)]
pub(crate) struct WriteAckRequirement {
    durability: RedisDurability,
    replicas: u32,
    wait_ms: u32,
}

// === impl WriteAckRequirement ===

impl WriteAckRequirement {
    pub(crate) fn of(config: &RedisConfig) -> Self {
        Self {
            durability: config.durability,
            replicas: config.replicas,
            wait_ms: config.wait_ms.get(),
        }
    }

    /// Appends `WAIT` and `WAITAOF`, as configured, which block until this connection's last write is replicated.
    ///
    /// `WAIT` is sent first for speed: by the time it returns, the replica has synced the write to
    /// disk, so `WAITAOF` returns at once. `WAITAOF` alone could ask the replica too early, and
    /// would then block until the replica's next status report, a second later.
    pub(crate) fn add_wait_commands(self, pipe: &mut Pipeline) {
        let Self {
            durability,
            replicas,
            wait_ms,
        } = self;
        if durability != RedisDurability::Reply && replicas > 0 {
            pipe.cmd("WAIT").arg(replicas).arg(wait_ms);
        }
        if durability == RedisDurability::WaitAof {
            pipe.cmd("WAITAOF").arg(1).arg(replicas).arg(wait_ms);
        }
    }

    /// Checks the reply to `WAIT` or `WAITAOF`. Returns what is lacking, such as replicas, or `None` if the write can
    /// be acknowledged.
    pub(crate) fn unmet_condition(self, waited: &Value) -> Option<String> {
        let enough = i64::from(self.replicas);
        let short = |had: i64| {
            let text = format!("{had} of {enough} replicas acknowledged the write");
            (had < enough).then_some(text)
        };
        match (self.durability, waited) {
            (RedisDurability::Wait | RedisDurability::WaitMemory, Value::Int(had)) => short(*had),
            (RedisDurability::WaitAof, Value::Array(synced)) => match synced.as_slice() {
                [Value::Int(1..), Value::Int(had)] => short(*had),
                _ => Some("the primary has not synced the write to disk".to_owned()),
            },
            (RedisDurability::Reply, _) => None,
            _ => Some("unexpected reply to WAIT or WAITAOF".to_owned()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn demand(durability: RedisDurability, replicas: u32) -> WriteAckRequirement {
        WriteAckRequirement::of(&RedisConfig {
            durability,
            replicas,
            ..RedisConfig::default()
        })
    }

    #[test]
    fn each_durability_sends_its_wait_commands_in_order() {
        let wait = |demand: WriteAckRequirement| {
            let mut pipe = Pipeline::new();
            demand.add_wait_commands(&mut pipe);
            let packed = String::from_utf8(pipe.get_packed_pipeline()).unwrap();
            let words = packed.lines().filter(|line| !line.starts_with(['*', '$']));
            words.collect::<Vec<_>>().join(" ")
        };
        assert_eq!(wait(demand(RedisDurability::Reply, 1)), "");
        assert_eq!(wait(demand(RedisDurability::Wait, 2)), "WAIT 2 1000");
        assert_eq!(wait(demand(RedisDurability::WaitMemory, 1)), "WAIT 1 1000");
        assert_eq!(
            wait(demand(RedisDurability::WaitAof, 2)),
            "WAIT 2 1000 WAITAOF 1 2 1000"
        );
        assert_eq!(
            wait(demand(RedisDurability::WaitAof, 0)),
            "WAITAOF 1 0 1000"
        );
    }

    #[test]
    fn insufficient_or_malformed_wait_replies_confirm_nothing() {
        let disks = |own, others| Value::Array(vec![Value::Int(own), Value::Int(others)]);
        let (wait, disk) = (
            demand(RedisDurability::Wait, 2),
            demand(RedisDurability::WaitAof, 1),
        );
        for (demand, answer, enough) in [
            (wait, Value::Int(2), true),
            (wait, Value::Int(1), false),
            (wait, Value::Nil, false),
            (disk, disks(1, 1), true),
            (disk, disks(0, 1), false),
            (disk, disks(1, 0), false),
            (disk, Value::Int(1), false),
        ] {
            assert_eq!(
                demand.unmet_condition(&answer).is_none(),
                enough,
                "{answer:?}"
            );
        }
    }
}
