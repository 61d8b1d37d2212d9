//! Write acknowledgement. Each batch ends with a write that always changes data (the mark), followed by a wait until
//! the configured number of replicas have it.
//!
//! `WAIT` and `WAITAOF` cover the last write of their own connection and everything before it. They do not cover
//! existing data that another connection wrote later, and they return at once on a connection that has written
//! nothing. Without the mark, a wait therefore proves nothing.

use redis::{Pipeline, Value};

use crate::config::{Config, Durability};

/// The conditions for acknowledging a write.
#[derive(Clone, Copy, Debug)]
pub(crate) struct AckRequirement {
    durability: Durability,
    replicas: u32,
    wait_ms: u32,
}

// === impl AckRequirement ===

impl AckRequirement {
    pub(crate) fn of(config: &Config) -> Self {
        Self {
            durability: config.durability,
            replicas: config.replicas,
            wait_ms: config.wait_ms.get(),
        }
    }

    /// Appends the commands that wait for this connection's last write.
    ///
    /// `WAIT` is sent before `WAITAOF`, so that the replica has synced by the time `WAITAOF` asks. Otherwise a replica
    /// answers with the offset that it had synced before the request, and then stays silent for a second.
    pub(crate) fn wait(self, pipe: &mut Pipeline) {
        let Self {
            durability,
            replicas,
            wait_ms,
        } = self;
        if durability != Durability::Reply && replicas > 0 {
            pipe.cmd("WAIT").arg(replicas).arg(wait_ms);
        }
        if durability == Durability::WaitAof {
            pipe.cmd("WAITAOF").arg(1).arg(replicas).arg(wait_ms);
        }
    }

    /// Describes the unmet condition, if any, given the reply to the last wait command.
    pub(crate) fn missing(self, waited: &Value) -> Option<String> {
        let enough = i64::from(self.replicas);
        let short = |had: i64| {
            let text = format!("{had} of {enough} replicas acknowledged the write");
            (had < enough).then_some(text)
        };
        match (self.durability, waited) {
            (Durability::Wait | Durability::WaitMemory, Value::Int(had)) => short(*had),
            (Durability::WaitAof, Value::Array(synced)) => match synced.as_slice() {
                [Value::Int(1..), Value::Int(had)] => short(*had),
                _ => Some("the primary has not synced the write to disk".to_owned()),
            },
            (Durability::Reply, _) => None,
            _ => Some("unexpected reply to WAIT or WAITAOF".to_owned()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn demand(durability: Durability, replicas: u32) -> AckRequirement {
        AckRequirement::of(&Config {
            durability,
            replicas,
            ..Config::default()
        })
    }

    #[test]
    fn each_durability_sends_its_wait_commands_in_order() {
        let wait = |demand: AckRequirement| {
            let mut pipe = Pipeline::new();
            demand.wait(&mut pipe);
            let packed = String::from_utf8(pipe.get_packed_pipeline()).unwrap();
            let words = packed.lines().filter(|line| !line.starts_with(['*', '$']));
            words.collect::<Vec<_>>().join(" ")
        };
        assert_eq!(wait(demand(Durability::Reply, 1)), "");
        assert_eq!(wait(demand(Durability::Wait, 2)), "WAIT 2 1000");
        assert_eq!(wait(demand(Durability::WaitMemory, 1)), "WAIT 1 1000");
        assert_eq!(
            wait(demand(Durability::WaitAof, 2)),
            "WAIT 2 1000 WAITAOF 1 2 1000"
        );
        assert_eq!(wait(demand(Durability::WaitAof, 0)), "WAITAOF 1 0 1000");
    }

    #[test]
    fn insufficient_or_malformed_wait_replies_confirm_nothing() {
        let disks = |own, others| Value::Array(vec![Value::Int(own), Value::Int(others)]);
        let (wait, disk) = (demand(Durability::Wait, 2), demand(Durability::WaitAof, 1));
        for (demand, answer, enough) in [
            (wait, Value::Int(2), true),
            (wait, Value::Int(1), false),
            (wait, Value::Nil, false),
            (disk, disks(1, 1), true),
            (disk, disks(0, 1), false),
            (disk, disks(1, 0), false),
            (disk, Value::Int(1), false),
        ] {
            assert_eq!(demand.missing(&answer).is_none(), enough, "{answer:?}");
        }
    }
}
