//! The feature gates of etcd, and their effect in Quorate.
//!
//! Each gate accepts both `true` and `false`, but `LeaseCheckpointPersist` requires `LeaseCheckpoint`. If a value other
//! than the default has no effect in Quorate, the server logs the reason.
//!
//! Source: etcd `server/features/etcd_features.go`, `pkg/featuregate/feature_gate.go`.

use std::collections::BTreeMap;

/// The configured gates by name, including those set by `AllAlpha` and `AllBeta`.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Gates {
    set: BTreeMap<&'static str, bool>,
}

/// The maturity of a gate in etcd. `AllAlpha` and `AllBeta` each set all gates of one stage.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Stage {
    Alpha,
    Beta,
}

struct Gate {
    name: &'static str,
    stage: Stage,
    /// The default of etcd, which is also the default behaviour of this server.
    default: bool,
    /// The effect of the value that is not the default.
    effect: Effect,
}

/// The effect of a value that is not the default.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Effect {
    /// The setting is applied.
    Applied,
    /// The setting has no effect, for this reason.
    Ignored(&'static str),
}

use Effect::{Applied, Ignored};
use Stage::{Alpha, Beta};

const fn gate(name: &'static str, stage: Stage, default: bool, effect: Effect) -> Gate {
    Gate { name, stage, default, effect }
}

const GATES: [Gate; 9] = [
    gate("CompactHashCheck", Alpha, false, Applied),
    gate("FastLeaseKeepAlive", Beta, true, Ignored("lease renewals never wait in Quorate")),
    gate("InitialCorruptCheck", Alpha, false, Applied),
    gate("LeaseCheckpoint", Alpha, false, Applied),
    gate(
        "LeaseCheckpointPersist",
        Alpha,
        false,
        Ignored("lease checkpoints are always persisted with cluster version 3.6 or later"),
    ),
    gate(
        "PriorityRequest",
        Alpha,
        false,
        Ignored("all requests have the same priority in Quorate"),
    ),
    gate("SetMemberLocalAddr", Alpha, false, Applied),
    gate(
        "StopGRPCServiceOnDefrag",
        Alpha,
        false,
        Ignored("defragmentation does not block requests in Quorate"),
    ),
    gate(
        "TxnModeWriteWithSharedBuffer",
        Beta,
        true,
        Ignored("transactions do not copy a buffer in Quorate"),
    ),
];

impl Gates {
    /// Parses a list such as `A=true,B=false`.
    ///
    /// # Errors
    /// etcd's error message for an unknown gate, or for a missing or invalid value.
    pub fn parse(text: &str) -> Result<Self, String> {
        let mut given = BTreeMap::new();
        for item in text.split(',').filter(|item| !item.is_empty()) {
            let (name, value) = match item.split_once('=') {
                Some((name, value)) => (name.trim(), value.trim()),
                None => return Err(format!("missing bool value for {}", item.trim())),
            };
            let is_on = go::parse_bool(value);
            let is_on =
                is_on.map_err(|error| format!("invalid value of {name}={value}, err: {error}"))?;
            given.insert(name, is_on);
        }
        let mut gates = Self::default();
        for (name, is_on) in &given {
            let known = GATES.iter().find(|gate| gate.name == *name);
            let name = match (known, *name) {
                (Some(gate), _) => gate.name,
                (None, "AllAlpha") => "AllAlpha",
                (None, "AllBeta") => "AllBeta",
                (None, name) => return Err(format!("unrecognized feature gate: {name}")),
            };
            gates.set.insert(name, *is_on);
        }
        // The setting of one gate takes precedence over the setting of its stage.
        for (all, stage) in [("AllAlpha", Alpha), ("AllBeta", Beta)] {
            let Some(is_on) = gates.set.get(all).copied() else { continue };
            for gate in GATES.iter().filter(|gate| gate.stage == stage) {
                gates.set.entry(gate.name).or_insert(is_on);
            }
        }
        Ok(gates)
    }

    /// Returns the configured value of a gate, or else its default. Returns false for an unknown name.
    #[must_use]
    pub fn is_on(&self, name: &str) -> bool {
        let default = GATES.iter().any(|gate| gate.name == name && gate.default);
        self.set.get(name).copied().unwrap_or(default)
    }

    /// Checks the dependencies between the gates.
    ///
    /// # Errors
    /// A dependency that is not met.
    pub fn check(&self) -> Result<(), String> {
        if self.is_on("LeaseCheckpointPersist") && !self.is_on("LeaseCheckpoint") {
            // Compat: etcd's text.
            return Err("enabling feature gate LeaseCheckpointPersist requires enabling feature \
                        gate LeaseCheckpoint"
                .to_owned());
        }
        Ok(())
    }

    /// Returns the gates that differ from their default without any effect, each as `Name=value` with the reason.
    pub(super) fn ignored(&self) -> Vec<(String, &'static str)> {
        let ignored = |gate: &Gate| match gate.effect {
            Ignored(why) if self.is_on(gate.name) != gate.default => {
                Some((format!("{}={}", gate.name, !gate.default), why))
            }
            _ => None,
        };
        GATES.iter().filter_map(ignored).collect()
    }

    /// Returns the line of each gate in the help text.
    pub(super) fn help() -> impl Iterator<Item = String> {
        GATES.iter().map(|gate| {
            let effect = match gate.effect {
                Applied => "",
                Ignored(_) => " (no effect)",
            };
            format!("{} [{}]{effect}", gate.name, gate.default)
        })
    }
}

impl std::fmt::Display for Gates {
    /// Writes the configured gates in the format of etcd's log.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        for (index, (name, is_on)) in self.set.iter().enumerate() {
            let comma = if index == 0 { "" } else { "," };
            write!(f, "{comma}{name}={is_on}")?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn gates_can_be_set_by_name_or_stage() {
        let gates = Gates::parse("AllBeta=false,FastLeaseKeepAlive=true, InitialCorruptCheck = F,");
        let gates = gates.expect("all gates are known");
        assert_eq!(
            gates.to_string(),
            "AllBeta=false,FastLeaseKeepAlive=true,InitialCorruptCheck=false,\
             TxnModeWriteWithSharedBuffer=false"
        );
        assert!(gates.is_on("FastLeaseKeepAlive"));
        assert!(!gates.is_on("TxnModeWriteWithSharedBuffer"));
        assert!(Gates::default().is_on("TxnModeWriteWithSharedBuffer"));
    }

    #[test]
    fn errors_have_etcds_text() {
        let check = |text: &str, want: &str| assert_eq!(Gates::parse(text), Err(want.to_owned()));
        check("Foo=true", "unrecognized feature gate: Foo");
        check("LeaseCheckpoint", "missing bool value for LeaseCheckpoint");
        check(
            "LeaseCheckpoint=x",
            "invalid value of LeaseCheckpoint=x, err: strconv.ParseBool: parsing \"x\": invalid \
             syntax",
        );
    }

    #[test]
    fn each_gate_accepts_both_values() {
        let check = |text: &str| Gates::parse(text).expect("known gates").check();
        // LeaseCheckpointPersist requires LeaseCheckpoint.
        for gate in GATES.iter().filter(|gate| gate.name != "LeaseCheckpointPersist") {
            for is_on in [true, false] {
                assert_eq!(check(&format!("{}={is_on}", gate.name)), Ok(()), "{}", gate.name);
            }
        }
        let refused =
            check("LeaseCheckpointPersist=true").expect_err("the gate requires LeaseCheckpoint");
        assert!(refused.ends_with("requires enabling feature gate LeaseCheckpoint"));
        assert_eq!(check("AllAlpha=false,AllBeta=true"), Ok(()));
        assert_eq!(check("AllAlpha=true"), Ok(()));
    }
}
