//! The alarms that members have raised. Each is stored in the bucket `alarm` as a key, which is an encoded
//! `AlarmMember`, with an empty value. In memory, they are sorted by type and member.

use api::etcdserverpb::{AlarmMember, AlarmType};
use backend::{Bucket, Buckets, Store};
use prost::Message as _;
use std::collections::BTreeSet;

/// The active alarms. Unknown types are preserved, as in etcd.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Alarms {
    /// Pairs of alarm type and member id.
    active: BTreeSet<(i32, u64)>,
}

impl Alarms {
    pub(crate) fn load(buckets: &Buckets) -> Self {
        let mut active = BTreeSet::new();
        for key in buckets.bucket(Bucket::Alarm).keys() {
            // Compat: etcd exits if it cannot decode an alarm; Quorate skips that alarm.
            if let Ok(alarm) = AlarmMember::decode(key.clone()) {
                active.insert((alarm.alarm, alarm.member_id));
            }
        }
        Self { active }
    }

    /// Activates an alarm until it is deactivated. Returns the alarm, also if it was already active.
    pub(crate) fn activate(
        &mut self,
        store: &mut Store,
        member: u64,
        alarm_type: i32,
    ) -> AlarmMember {
        let alarm = AlarmMember { member_id: member, alarm: alarm_type };
        if self.active.insert((alarm_type, member)) {
            store.set(Bucket::Alarm, &alarm.encode_to_vec(), b"");
        }
        alarm
    }

    /// Deactivates an alarm. Returns `None` if it was not active.
    pub(crate) fn deactivate(
        &mut self,
        store: &mut Store,
        member: u64,
        alarm_type: i32,
    ) -> Option<AlarmMember> {
        if !self.active.remove(&(alarm_type, member)) {
            return None;
        }
        let alarm = AlarmMember { member_id: member, alarm: alarm_type };
        store.delete(Bucket::Alarm, &alarm.encode_to_vec());
        Some(alarm)
    }

    /// Returns the alarms of a type, or all for `AlarmType::None`.
    #[must_use]
    pub fn list(&self, alarm_type: i32) -> Vec<AlarmMember> {
        let all = alarm_type == AlarmType::None as i32;
        let listed =
            self.active.iter().filter(|(active_type, _)| all || *active_type == alarm_type);
        listed.map(|&(alarm, member_id)| AlarmMember { member_id, alarm }).collect()
    }

    /// Returns true if any member has raised an alarm of this type.
    #[must_use]
    pub fn is_active(&self, alarm_type: AlarmType) -> bool {
        self.active.range((alarm_type as i32, 0)..=(alarm_type as i32, u64::MAX)).next().is_some()
    }
}
