//! `doctor --bundle`: an archive for a support request. The members remove the secrets from their flags and warnings.
//! URLs with passwords can appear in any text, such as the list of members or a finding, so `pack` hides them in all files.

use crate::Exit;
use api::quoratepb::FactsResponse;
use doctor::{Access, Cluster, Member, Report};
use flate2::write::GzEncoder;
use futures_util::future::join_all;
use logger::without_user_info;
use std::fs::OpenOptions;
use std::io::Write as _;
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::Path;
use std::time::Duration;

const PROFILE: &str = "/debug/pprof/profile?seconds=5";
const PAGE_TIMEOUT: Duration = Duration::from_secs(20);

pub(super) async fn archive(
    access: &Access,
    cluster: &Cluster,
    mut report: Report,
    with_keys: bool,
) -> Result<Vec<u8>, Exit> {
    for finding in report.findings.iter_mut().chain(&mut report.causes).filter(|_| !with_keys) {
        finding.evidence = without_keys(&finding.evidence);
        if finding.command.starts_with("limit remove -- prefix") {
            (finding.text, finding.command) =
                ("The limit for a prefix rejects requests.".to_owned(), String::new());
        }
        if finding.check == "freeze" {
            "A prefix is frozen.".clone_into(&mut finding.text);
            finding.evidence.clear();
            finding.command.clear();
        }
    }
    let mut files = vec![
        ("findings.txt".to_owned(), super::text(&report, "quoratectl").into_bytes()),
        ("findings.json".to_owned(), report.to_json("quoratectl").to_string().into_bytes()),
    ];
    let of_members =
        join_all(cluster.members.iter().map(|member| member_files(access, member, with_keys)))
            .await;
    for (member, own) in cluster.members.iter().zip(of_members) {
        let name =
            without_user_info(&member.name()).replace(|c: char| !c.is_ascii_alphanumeric(), "-");
        files.extend(
            own.into_iter()
                .map(|(file, content)| (format!("{name}-{:x}/{file}", member.info.id), content)),
        );
    }
    // Without a quorum, there is no login, but the metrics need none.
    let endpoints = access.endpoints().iter().filter(|_| cluster.members.is_empty());
    let pages = join_all(endpoints.map(|url| metrics(access, url, with_keys))).await;
    files.extend(
        (1..).zip(pages).map(|(number, page)| (format!("endpoint-{number}/metrics.txt"), page)),
    );
    pack(&files).map_err(|error| Exit::from_error(&error))
}

pub(super) fn save(path: &Path, archive: &[u8]) -> Result<(), Exit> {
    let file = OpenOptions::new().write(true).create_new(true).mode(0o600).open(path);
    file.and_then(|mut file| file.write_all(archive).and_then(|()| vfs::sync_file(&file))).map_err(
        |error| {
            Exit::error(format!("cannot write {}: {}", path.display(), go::io_error_text(&error)))
        },
    )
}

/// Cuts off the description of a damage, which can name a key.
fn without_keys(text: &str) -> String {
    let details = text.find("damage in ").and_then(|start| Some(start + text[start..].find(':')?));
    text[..details.unwrap_or(text.len())].to_owned()
}

async fn page(access: &Access, url: &str, path: &str) -> Option<Vec<u8>> {
    Some(tokio::time::timeout(PAGE_TIMEOUT, access.get(url, path)).await.ok()??.into_body().into())
}

/// Members of earlier releases have prefixes of keys in their metrics.
async fn metrics(access: &Access, url: &str, with_keys: bool) -> Vec<u8> {
    let page = page(access, url, "/metrics").await.unwrap_or_default();
    let page = String::from_utf8_lossy(&page);
    String::from_iter(
        page.split_inclusive('\n').filter(|line| with_keys || !line.contains("prefix=\"")),
    )
    .into()
}

async fn member_files(
    access: &Access,
    member: &Member,
    with_keys: bool,
) -> Vec<(&'static str, Vec<u8>)> {
    let Ok(found) = &member.observation else {
        return vec![("member.txt", format!("{:#?}\n", member.info).into())];
    };
    let (metrics, profile, heap) = tokio::join!(
        metrics(access, &found.url, with_keys),
        page(access, &found.url, PROFILE),
        page(access, &found.url, "/debug/pprof/heap")
    );
    let (mut status, mut facts) = (found.status.clone(), found.facts.clone().unwrap_or_default());
    status.errors.iter_mut().filter(|_| !with_keys).for_each(|error| *error = without_keys(error));
    // A setting can contain a password, which could be guessed from its hash.
    facts.setting_hashes.clear();
    if !with_keys {
        facts = FactsResponse { status: None, effects: Vec::new(), rules: Vec::new(), ..facts };
    }
    let mut files = vec![
        ("metrics.txt", metrics),
        ("flags.txt", std::mem::take(&mut facts.flags).into()),
        ("warnings.jsonl", std::mem::take(&mut facts.warnings).join("\n").into()),
        ("member.txt", format!("{:#?}\n{status:#?}\n{facts:#?}\n", member.info).into()),
        profile.map_or(("no-profile.txt", "Profiles need --enable-pprof.\n".into()), |profile| {
            ("processor.pprof", profile)
        }),
    ];
    files.extend(heap.map(|heap| ("heap.pprof", heap)));
    files
}

/// Treats each line separately, so that an `@` in a later line does not hide the text before it.
fn without_passwords(text: &[u8]) -> Vec<u8> {
    let text = String::from_utf8_lossy(text);
    String::from_iter(text.split_inclusive('\n').map(without_user_info)).into()
}

fn pack(files: &[(String, Vec<u8>)]) -> std::io::Result<Vec<u8>> {
    let mut archive = tar::Builder::new(GzEncoder::new(Vec::new(), flate2::Compression::default()));
    for (name, content) in files {
        // Profiles are binary, and contain only the names of functions and of their files.
        let content =
            if name.ends_with(".pprof") { content.clone() } else { without_passwords(content) };
        let mut header = tar::Header::new_gnu();
        header.set_size(content.len() as u64);
        header.set_mode(0o600);
        header.set_mtime(chrono::Utc::now().timestamp().cast_unsigned());
        archive.append_data(&mut header, format!("quorate-bundle/{name}"), &content[..])?;
    }
    archive.into_inner()?.finish()
}
