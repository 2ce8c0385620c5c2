//! The peers' key. `long/helm.rs` checks the same decisions with the objects of a real cluster.
#![allow(clippy::unwrap_used, reason = "a test may end with a panic")]

use crate::chart::{CopiedChart, NAME, object};
use serde_json::{Value, json};

const AUTH: &str = "auth.enabled=true,auth.existingSecret=root";
const TLS: &str = "tls.enabled=true";
const GENERATED: &str = "quorate-peer-key";

fn render(chart: &CopiedChart, cluster: &Value, values: &str) -> Result<Vec<Value>, String> {
    chart.render(NAME, &json!({"global": cluster}).to_string(), &["--set", values])
}

fn claim(name: &str, key: Option<&str>) -> Value {
    let annotations = key.map_or(json!({}), |key| json!({"quorate/peer-key": key}));
    json!({"metadata": {"name": name, "annotations": annotations}})
}

fn with_claims(claims: &[Value]) -> Value {
    json!({"PersistentVolumeClaim": {"": {"items": claims}}})
}

/// Returns a cluster with the objects of a rendering, as Helm creates them.
fn installed(objects: &[Value]) -> Value {
    let mut cluster = with_claims(&[]);
    for mut object in objects.iter().cloned() {
        object["metadata"]["annotations"]["meta.helm.sh/release-name"] = json!(NAME);
        let name = object["metadata"]["name"].as_str().unwrap();
        cluster[object["kind"].as_str().unwrap()][name] = object.clone();
    }
    cluster
}

fn set(objects: &[Value]) -> &Value {
    &object(objects, "StatefulSet", NAME)["spec"]
}

/// Returns the secret of the peers, and checks that the flags, the URLs and the claims agree with it.
fn peer_key(objects: &[Value]) -> Option<&str> {
    let pod = &set(objects)["template"]["spec"];
    let volume = pod["volumes"].as_array().unwrap().iter().find(|one| one["name"] == "peer-key");
    let key = volume.map(|volume| volume["secret"]["secretName"].as_str().unwrap());
    let annotations = &set(objects)["volumeClaimTemplates"][0]["metadata"]["annotations"];
    assert_eq!(annotations["quorate/peer-key"].as_str(), key);
    let args = pod["containers"][0]["args"].to_string();
    assert_eq!(args.contains("--peer-trusted-ca-file=/etc/quorate/peer/"), key.is_some());
    let is_secure = key.is_some() || args.contains("--listen-client-urls=https");
    assert_eq!(args.matches("-peer-urls=https").count(), 2 * usize::from(is_secure), "{args}");
    let members = object(objects, "ConfigMap", "quorate-members")["data"].to_string();
    assert_eq!(members.contains("https"), is_secure);
    key
}

fn has_secret(objects: &[Value]) -> bool {
    objects.iter().any(|object| object["kind"] == "Secret")
}

#[test]
fn only_a_new_release_with_users_or_tls_generates_a_key() {
    let Some(chart) = CopiedChart::new() else { return };
    let cluster = with_claims(&[claim("data-quorate-2-0", None), claim("quorate-backups", None)]);
    for (values, expected) in [
        (AUTH, Some(GENERATED)),
        (TLS, Some(GENERATED)),
        ("tls.enabled=true,peers=null", Some(GENERATED)),
        ("tls.enabled=true,peers.keySecret=mine", Some("mine")),
        ("tls.enabled=true,peers.keySecret=none", None),
        ("tls.enabled=true,tls.clusterKeySecret=key", None),
        ("", None),
    ] {
        let new = render(&chart, &cluster, values).unwrap();
        assert_eq!(peer_key(&new), expected, "{values}");
        assert_eq!(has_secret(&new), expected == Some(GENERATED), "{values}");
        assert_eq!(set(&new).to_string().contains("client-urls=https"), values.contains("tls"));
        let mut jobs = new.iter().filter(|object| object["kind"] == "Job");
        assert!(jobs.all(|job| !job.to_string().contains("peer")), "only members have the key");
    }
}

#[test]
fn a_rendering_without_a_cluster_needs_a_choice() {
    let Some(chart) = CopiedChart::new() else { return };
    for values in [AUTH, TLS] {
        let errors = render(&chart, &json!({}), values).unwrap_err();
        assert!(errors.contains("peers.keySecret is empty"), "{errors}");
        for (choice, expected) in [("none", None), (GENERATED, Some(GENERATED))] {
            let values = format!("{values},peers.keySecret={choice}");
            let new = render(&chart, &json!({}), &values).unwrap();
            assert_eq!((peer_key(&new), has_secret(&new)), (expected, false));
        }
    }
}

#[test]
fn upgrades_and_kept_volumes_keep_the_key() {
    let Some(chart) = CopiedChart::new() else { return };
    for choice in ["", "none", "mine"] {
        let values = format!("{AUTH},peers.keySecret={choice}");
        let old = render(&chart, &with_claims(&[]), &values).unwrap();
        let running = installed(&old);
        let mut deleted = with_claims(&[claim("data-quorate-12", peer_key(&old))]);
        deleted["Secret"] = running.get("Secret").cloned().unwrap_or(json!({}));
        for cluster in [&running, &deleted] {
            assert_eq!(render(&chart, cluster, AUTH).unwrap(), old, "{choice}");
            assert_eq!(render(&chart, cluster, &values).unwrap(), old, "{choice}");
            for values in ["", TLS] {
                assert_eq!(peer_key(&render(&chart, cluster, values).unwrap()), peer_key(&old));
            }
            let remedy = format!("set peers.keySecret={},", peer_key(&old).unwrap_or("none"));
            for other in ["other", "none"].into_iter().filter(|other| *other != choice) {
                let values = format!("{AUTH},peers.keySecret={other}");
                let errors = render(&chart, cluster, &values).unwrap_err();
                assert!(errors.contains(&remedy), "{errors}");
            }
        }
    }
}

#[test]
fn a_lost_key_is_replaced_only_by_the_operator() {
    let Some(chart) = CopiedChart::new() else { return };
    let mut cluster = with_claims(&[claim("data-quorate-0", Some(GENERATED))]);
    let errors = render(&chart, &cluster, AUTH).unwrap_err();
    assert!(errors.contains("with the peers' key is missing"), "{errors}");
    cluster["Secret"][GENERATED] = json!({"data": {"ca.crt": "YQ=="}});
    let new = render(&chart, &cluster, AUTH).unwrap();
    assert_eq!((peer_key(&new), has_secret(&new)), (Some(GENERATED), false));
}

#[test]
fn the_peers_share_no_secret_with_the_clients() {
    let Some(chart) = CopiedChart::new() else { return };
    for (values, expected) in [
        ("tls.existingSecret=a,peers.keySecret=a", "also signs for clients"),
        ("peers.keySecret=quorate-tls", "also signs for clients"),
        ("tls.clusterKeySecret=a,peers.keySecret=b", "would replace the peers' key b"),
    ] {
        let errors = render(&chart, &json!({}), &format!("{TLS},{values}")).unwrap_err();
        assert!(errors.contains(expected), "{values}: {errors}");
    }
}
