//! The takeover of Bitnami's chart. A copy of our chart reads the cluster's objects from its values. The script
//! `from-bitnami` runs the takeover in real pods.
#![allow(clippy::unwrap_used, reason = "a test may end with a panic")]

use crate::chart::{CopiedChart, helm, object, objects, render, root, tools};
use serde_json::{Value, json};
use std::fs;

const NAME: &str = "store-etcd";

/// A release that is prepared for the takeover.
struct Prepared {
    chart: CopiedChart,
    /// The objects by their kinds and names, as JSON.
    cluster: String,
}

impl Prepared {
    fn new() -> Option<Self> {
        let chart = CopiedChart::new()?;
        let old = helm(&chart.tools, &["template", "store", "../../tests/kubernetes/bitnami"]);
        let mut cluster = json!({});
        for mut object in objects(&chart.tools, &String::from_utf8_lossy(&old.stdout)) {
            object["metadata"]["annotations"] =
                json!({"meta.helm.sh/release-name": "store", "helm.sh/resource-policy": "keep"});
            let name = object["metadata"]["name"].as_str().unwrap();
            cluster[object["kind"].as_str().unwrap()][name] = object.clone();
        }
        for number in 0..3 {
            let (name, claim) = (format!("{NAME}-{number}"), format!("data-{NAME}-{number}"));
            let mut pod = cluster["StatefulSet"][NAME]["spec"]["template"].clone();
            pod["metadata"]["name"] = json!(name);
            pod["metadata"]["annotations"] = json!({"quorate/stop-hook": "disarmed"});
            pod["status"] = json!({"conditions": [{"type": "Ready", "status": "True"}]});
            let volume = json!({"name": "data", "persistentVolumeClaim": {"claimName": claim}});
            pod["spec"]["volumes"].as_array_mut().unwrap().push(volume);
            cluster["Pod"][name] = pod;
            cluster["PersistentVolumeClaim"][claim] = json!({"metadata": {"ownerReferences": []}});
        }
        Some(Self { chart, cluster: json!({"global": cluster}).to_string() })
    }

    /// Returns the objects of our chart, or Helm's errors.
    fn take_over(&self, cluster: &str, values: &str) -> Result<Vec<Value>, String> {
        self.chart.render("store", cluster, &["-f", "from-bitnami.yaml", "--set", values])
    }
}

#[test]
fn a_takeover_keeps_the_names_and_cannot_create_a_cluster() {
    let Some(old) = Prepared::new() else { return };
    let new = old.take_over(&old.cluster, "").unwrap();
    let set = &object(&new, "StatefulSet", NAME)["spec"];
    assert_eq!(set["serviceName"], "store-etcd-headless");
    let labels = &set["template"]["metadata"]["labels"];
    assert_eq!(labels["app.kubernetes.io/name"], "etcd");
    for service in [NAME, "store-etcd-headless"] {
        assert_eq!(&object(&new, "Service", service)["spec"]["selector"], labels);
    }
    for text in ["-state=existing", ".store-etcd-headless.default.svc.cluster.local:2380"] {
        assert!(set.to_string().contains(text), "{text}: {set}");
    }
    assert!(new.iter().all(|object| object["kind"] != "Job"), "no job removes members");
}

#[test]
fn a_takeover_does_not_enable_authentication() {
    let Some(old) = Prepared::new() else { return };
    let replaced = old.cluster.replace(r#""name":"etcd""#, r#""name":"quorate""#);
    for (cluster, values, enables) in [
        (&old.cluster, "bitnami.keepAuth=false", false),
        (&replaced, "bitnami.finished=true", false),
        (&replaced, "bitnami.finished=true,bitnami.keepAuth=null", true),
    ] {
        let new = old.take_over(cluster, values).unwrap();
        let set = object(&new, "StatefulSet", NAME).to_string();
        assert_eq!(set.contains("--root-password-file"), enables, "{values}");
    }
}

#[test]
fn a_release_without_signed_tokens_needs_no_key() {
    let Some(old) = Prepared::new() else { return };
    let cluster = old.cluster.replace("ETCD_AUTH_TOKEN", "OTHER").replace("certs/token", "other");
    let errors = old.take_over(&cluster, "bitnami.tokenSecret=").unwrap_err();
    assert!(errors.contains(r#"remove {"name":"ETCD_AUTH_TOKEN""#), "{errors}");
    let new = old.take_over(&cluster, "bitnami.tokenSecret=,extraEnv=null").unwrap();
    assert!(!object(&new, "StatefulSet", NAME).to_string().contains("jwt"));
}

#[test]
fn a_takeover_keeps_the_monitoring() {
    let Some(old) = Prepared::new() else { return };
    let cluster =
        old.cluster.replace(r#""disarmed""#, r#""disarmed","prometheus.io/scrape":"true""#);
    let errors = old.take_over(&cluster, "").unwrap_err();
    assert!(errors.contains("Prometheus would lose the pods"), "{errors}");
    old.take_over(&cluster, r"podAnnotations.prometheus\.io/scrape=yes").unwrap();
    let new = old.take_over(&cluster, "monitoring.serviceMonitor=true").unwrap();
    assert_eq!(object(&new, "ServiceMonitor", NAME)["spec"]["endpoints"][0]["port"], "client");
}

#[test]
fn a_network_policy_must_select_the_new_pods() {
    let Some(old) = Prepared::new() else { return };
    let mut cluster: Value = serde_json::from_str(&old.cluster).unwrap();
    cluster["global"]["Pod"]["store-etcd-0"]["metadata"]["labels"]["chart"] = json!("etcd");
    let [all, only_old, clients] = ["app.kubernetes.io/name", "chart", "client"]
        .map(|label| json!({"podSelector": {"matchLabels": {label: "etcd"}}}));
    for (spec, is_obstacle) in [
        (json!({"ingress": [{"from": [all, clients]}], "egress": [{}]}), false),
        (json!({"ingress": [{"from": [only_old]}]}), true),
        (json!({"egress": [{"to": [only_old]}]}), true),
        (only_old, true),
    ] {
        cluster["global"]["NetworkPolicy"][NAME]["spec"] = spec;
        match old.take_over(&cluster.to_string(), "") {
            Ok(_) => assert!(!is_obstacle),
            Err(errors) => assert!(is_obstacle && errors.contains("the label chart,"), "{errors}"),
        }
    }
}

#[test]
fn the_way_back_of_the_manual_keeps_the_password() {
    let Some(tools) = tools() else { return };
    let file = tempfile::NamedTempFile::new().unwrap();
    fs::write(&file, "a,b").unwrap();
    let manual = fs::read_to_string(root().join("docs/bitnami.md")).unwrap();
    let flags = manual.split_once("--no-hooks \\\n").unwrap().1.lines().next().unwrap();
    let flags = flags.replace("root-password", file.path().to_str().unwrap());
    let mut command = vec!["template", "store", "../../tests/kubernetes/bitnami/charts/etcd"];
    command.extend(flags.split_whitespace());
    let old = objects(&tools, &String::from_utf8_lossy(&helm(&tools, &command).stdout));
    assert_eq!(object(&old, "Secret", NAME)["data"]["etcd-root-password"], "YSxi");
}

#[test]
fn unsupported_layouts_are_rejected() {
    let Some(old) = Prepared::new() else { return };
    for (from, to, expected) in [
        ("disarmed", "", "would remove its member"),
        ("prestop.sh", "other.sh", "unknown stop hook"),
        ("True", "False", "is not ready"),
        ("keep", "", "Helm would delete the Secret store-etcd-jwt-token"),
        ("/bitnami/etcd/data", "/bitnami/etcd", "ETCD_DATA_DIR is"),
        (r#""/bitnami/etcd""#, r#""/bitnami/etcd","subPath":"a""#, "mount at /bitnami/etcd"),
        (r#""persistentVolumeClaim""#, r#""emptyDir""#, "is not on the claim"),
        (r#"References":[]"#, r#"References":[{}]"#, "deleted with their owner"),
        ("certs/token/", "conf/", "mount at /opt/bitnami/etcd/conf"),
        (r#""image":"#, r#""args":["a"],"image":"#, "a command, arguments"),
        ("http://0.0.0.0:2379", "https://0.0.0.0:2379", "ETCD_LISTEN_CLIENT_URLS is"),
        ("http://$", "https://$", "ETCD_INITIAL_ADVERTISE_PEER_URLS is"),
        (r#""no""#, r#""yes""#, "ETCD_DISASTER_RECOVERY is"),
        ("ETCD_LOG_LEVEL", "ETCD_WAL_DIR", "ETCD_WAL_DIR is"),
        ("ETCD_LOG_LEVEL", "ETCD_CFG_DATA_DIR", "use etcd's own variable"),
        ("ETCD_LOG_LEVEL", "ETCD_QUOTA_BACKEND_BYTES", "to extraEnv"),
        ("ETCD_ROOT_PASSWORD", "OTHER", "set auth.enabled to false"),
        ("jwt,priv-key", "simple,", r#"remove {"name":"ETCD_AUTH_TOKEN""#),
        (r#"certs/token/""#, r#"certs""#, "ETCD_AUTH_TOKEN needs the mount"),
        ("ClusterIP", "LoadBalancer", "only a cluster IP"),
    ] {
        let errors = old.take_over(&old.cluster.replace(from, to), "").expect_err(expected);
        assert!(errors.contains(expected), "{expected}: {errors}");
    }
}

#[test]
fn values_that_do_not_fit_the_release_are_rejected() {
    let Some(old) = Prepared::new() else { return };
    for (values, expected) in [
        ("fullnameOverride=other", "there is no pod other-0"),
        ("fullnameOverride=other,bitnami.finished=true", "would create an empty cluster"),
        ("replicaCount=2", "set replicaCount"),
        ("replicaCount=4", "there is no pod store-etcd-3"),
        ("bitnami.selector.a=b", "set bitnami.selector"),
        ("bitnami.selector=null", "bitnami.selector is empty"),
        ("bitnami.tokenSecret=", "set bitnami.tokenSecret"),
        ("bitnami.finished=true", "still runs etcd"),
        ("bitnami.exportTo=3.5", "still runs etcd"),
        ("auth.passwordKey=password", "there is no password"),
        ("podSecurityContext.runAsUser=65532", "runAsUser to 1001"),
        (r"podAnnotations.prometheus\.io/port=9090", "set prometheus.io/port"),
        ("persistence.whenDeleted=Delete", "must have their defaults"),
        ("peers.keySecret=a", "set peers.keySecret=none"),
        ("fullnameOverride=other,peers.keySecret=a", "peers.keySecret must be none"),
    ] {
        let errors = old.take_over(&old.cluster, values).expect_err(values);
        assert!(errors.contains(expected), "{values}: {errors}");
    }
}

#[test]
fn an_export_stops_the_members_and_keeps_the_services() {
    let Some(tools) = tools() else { return };
    let values = ["bitnami.finished=true", "bitnami.exportTo=3.5", "bitnami.shellImage=a"];
    let new = objects(&tools, &render(&tools, &values, &["-f", "from-bitnami.yaml"]));
    assert_eq!(object(&new, "StatefulSet", NAME)["spec"]["replicas"], 0);
    let annotations = &object(&new, "Service", NAME)["metadata"]["annotations"];
    assert_eq!(annotations["helm.sh/resource-policy"], "keep");
    assert_eq!(new.iter().filter(|object| object["kind"] == "Job").count(), 3);
}

/// `--reuse-values` has only the values of the earlier chart.
#[test]
fn other_releases_need_no_values_of_the_takeover() {
    let Some(tools) = tools() else { return };
    let without =
        [&crate::ALL[..], &["bitnami=null", "auth.passwordKey=null", "monitoring.port=null"]]
            .concat();
    assert_eq!(render(&tools, &without, &[]), render(&tools, &crate::ALL, &[]));
}
