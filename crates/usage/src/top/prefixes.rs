//! Selects the prefixes that `top` shows, so that a few rows explain most of the load.
//!
//! A prefix with a small share has no row: its load is added to its parent, so `/app/users/1/` to `/app/users/`. No
//! load is counted twice, and the sum of all rows stays the same. (These are hierarchical heavy hitters.)

use super::rates::LOAD;
use super::sum::Sum;
use bytes::Bytes;
use std::collections::BTreeMap;

/// The percentage of the total that a prefix needs to get its own row.
const PERCENT_MIN: f64 = 2.0;

/// The percentage of its resource's total that a Kubernetes namespace also needs to get its own row.
const NAMESPACE_PERCENT_MIN: f64 = 50.0;

/// The first parts of Kubernetes' keys: the default of `--etcd-prefix`, and those of OpenShift.
const KUBERNETES: [&[u8]; 3] = [b"/registry/", b"/kubernetes.io/", b"/openshift.io/"];

/// Returns the prefix that ends at the previous slash.
fn parent(prefix: &Bytes) -> Bytes {
    let before = &prefix[..prefix.len().saturating_sub(1)];
    let end = before.iter().rposition(|byte| *byte == b'/').map_or(0, |slash| slash + 1);
    prefix.slice(..end)
}

/// Returns the prefix of a Kubernetes resource that contains `prefix`: `/registry/pods/`, or with an API group
/// `/registry/example.com/widgets/`. If the resource has namespaces, they are the next level of the key.
fn kubernetes_resource(prefix: &Bytes) -> Option<Bytes> {
    let start = KUBERNETES.iter().find(|start| prefix.starts_with(start))?.len();
    let first = prefix[start..].iter().position(|byte| *byte == b'/')?;
    let group = &prefix[start..start + first];
    // `services` has the resources `services/specs` and `services/endpoints`.
    let mut end = start + first + 1;
    if group.contains(&b'.') || group == b"services" {
        end += prefix[end..].iter().position(|byte| *byte == b'/')? + 1;
    }
    Some(prefix.slice(..end))
}

/// Adds the sums of prefixes with a small share to their parents. `rate_index` selects the rate in `Sum::rates` that
/// determines the share. If that rate is 0 for all prefixes, the load determines it.
pub(super) fn roll_up(mut sums: BTreeMap<Bytes, Sum>, rate_index: usize) -> Vec<(Bytes, Sum)> {
    let total = |rate_index: usize| sums.values().map(|sum| sum.rates[rate_index]).sum::<f64>();
    let rate_index = if total(rate_index) > 0.0 { rate_index } else { LOAD };
    let threshold = total(rate_index) * PERCENT_MIN / 100.0;
    let mut resources: BTreeMap<Bytes, f64> = BTreeMap::new();
    for (prefix, sum) in &sums {
        if let Some(resource) = kubernetes_resource(prefix) {
            *resources.entry(resource).or_default() += sum.rates[rate_index];
        }
    }
    let threshold_of = |prefix: &Bytes| match kubernetes_resource(prefix) {
        Some(resource) if resource != prefix => {
            let all = resources.get(&resource).copied().unwrap_or_default();
            threshold.max(all * NAMESPACE_PERCENT_MIN / 100.0)
        }
        _ => threshold,
    };
    let mut selected = Vec::new();
    // A parent sorts before its children, so `pop_last` returns it after them.
    while let Some((prefix, sum)) = sums.pop_last() {
        if prefix.is_empty() || sum.rates[rate_index] >= threshold_of(&prefix) {
            selected.push((prefix, sum));
        } else {
            sums.entry(parent(&prefix)).or_default().merge(sum);
        }
    }
    selected
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the selected prefixes with their loads, in their order.
    fn rolled_up(loads: &[(&'static str, f64)]) -> Vec<(String, f64)> {
        let mut sums: BTreeMap<Bytes, Sum> = BTreeMap::new();
        for (prefix, load) in loads {
            sums.entry(Bytes::from_static(prefix.as_bytes())).or_default().rates[LOAD] += load;
        }
        let mut rows: Vec<(String, f64)> = roll_up(sums, LOAD)
            .into_iter()
            .map(|(prefix, sum)| (String::from_utf8_lossy(&prefix).into_owned(), sum.rates[LOAD]))
            .collect();
        rows.reverse();
        rows
    }

    fn check(loads: &[(&'static str, f64)], want: &[(&str, f64)]) {
        let want: Vec<(String, f64)> =
            want.iter().map(|(prefix, load)| ((*prefix).to_owned(), *load)).collect();
        assert_eq!(rolled_up(loads), want);
    }

    #[test]
    fn small_prefixes_are_added_to_their_parents() {
        check(
            &[("/a/1/", 1.0), ("/a/2/", 1.0), ("/a/3/", 1.0), ("/b/", 96.0), ("/c/d/", 1.0)],
            &[("", 1.0), ("/a/", 3.0), ("/b/", 96.0)],
        );
        // The parent has its own load too.
        check(&[("/a/", 50.0), ("/a/1/", 1.0), ("/a/2/", 49.0)], &[("/a/", 51.0), ("/a/2/", 49.0)]);
        check(&[("", 0.0)], &[("", 0.0)]);
        check(&[], &[]);
    }

    #[test]
    fn minor_kubernetes_namespaces_are_rolled_up_into_their_resource() {
        check(
            &[
                ("/registry/pods/", 10.0),
                ("/registry/pods/a/", 12.0),
                ("/registry/pods/b/", 12.0),
                ("/registry/leases/kube-node-lease/", 50.0),
                ("/registry/leases/kube-system/", 10.0),
            ],
            &[
                ("/registry/leases/", 10.0),
                ("/registry/leases/kube-node-lease/", 50.0),
                ("/registry/pods/", 34.0),
            ],
        );
    }

    #[test]
    fn the_kubernetes_resource_is_extracted_from_a_prefix() {
        let check = |prefix: &'static str, want: Option<&'static str>| {
            let want = want.map(|want| Bytes::from_static(want.as_bytes()));
            assert_eq!(kubernetes_resource(&Bytes::from_static(prefix.as_bytes())), want);
        };
        check("/registry/pods/default/", Some("/registry/pods/"));
        check("/registry/pods/", Some("/registry/pods/"));
        check("/registry/example.com/widgets/a/", Some("/registry/example.com/widgets/"));
        check("/registry/example.com/", None);
        check("/registry/services/specs/a/", Some("/registry/services/specs/"));
        check("/kubernetes.io/pods/a/", Some("/kubernetes.io/pods/"));
        check("/registry/", None);
        check("/app/pods/a/", None);
    }

    #[test]
    fn the_parent_of_a_prefix_omits_its_last_level() {
        for (prefix, want) in [("/a/b/", "/a/"), ("/a/", "/"), ("/", ""), ("", ""), ("a/b", "a/")] {
            assert_eq!(parent(&Bytes::from_static(prefix.as_bytes())), want, "{prefix}");
        }
    }
}
