//! The load and the sizes of prefixes, as `top` and `usage` show them.

use super::{Cluster, MemberActivity, bytes_of};
use api::quoratepb::activity_request::Group;
use api::quoratepb::{ActivityRequest, ActivityResponse, Storage, StorageRequest};
use base64::prelude::{BASE64_STANDARD, Engine as _};
use serde_json::{Value, json};
use usage::top::{FIGURES, LOAD, MEMBER_ROWS_MAX, Row, Sums};

/// The number of rows in a response.
const ROWS_MAX: u8 = 200;

/// Returns the busiest rows of a `group`: rates during the next `period`, or sums since the start if that is 0.
pub(super) async fn activity<C: Cluster>(cluster: &C, request: &Value) -> Result<Value, C::Error> {
    let group = request["group"].as_str().and_then(Group::from_str_name);
    let group = group.ok_or_else(|| C::invalid("group: choose CLIENT, PREFIX or USER".into()))?;
    let period = request["period"].as_i64().unwrap_or(0);
    let only = request["member"].as_str().and_then(|id| id.parse().ok());
    let request = ActivityRequest { group: group.into(), period, limit: MEMBER_ROWS_MAX };
    let members = cluster.activity(request, only).await?;
    let (missing, member_count) = (missing_names(&members), members.len());
    let (mut sums, mut longest) = (Sums::default(), 0);
    for response in members.into_iter().filter_map(|(_, response)| response) {
        longest = longest.max(response.period);
        // The rates of one second are the sums.
        let period = if period == 0 { 1000 } else { response.period };
        sums.add(group, &ActivityResponse { period, ..response });
    }
    let mut rows = sums.into_rows(group, LOAD);
    rows.sort_by(|one, other| other.rates[LOAD].total_cmp(&one.rates[LOAD]));
    Ok(json!({
        "rows": Vec::from_iter(rows.iter().take(ROWS_MAX.into()).map(activity_row)),
        "row_count": rows.len(),
        "period": longest,
        "member_count": member_count,
        "missing": missing,
    }))
}

fn activity_row(row: &Row) -> Value {
    let prefix = BASE64_STANDARD.encode(&row.prefix);
    let mut json = json!({ "client": row.client, "user": row.user, "prefix": prefix });
    for (figure, rate) in FIGURES.iter().zip(row.rates) {
        json[figure.name] = rate.into();
    }
    json
}

/// Returns the largest prefixes below a `prefix`, with their writes since the start of each member.
pub(super) async fn storage<C: Cluster>(cluster: &C, request: &Value) -> Result<Value, C::Error> {
    let prefix = bytes_of(&request["prefix"]).map_err(C::invalid)?;
    // Below a prefix that the user has chosen, each level is shown.
    let depth = i64::from(!prefix.is_empty());
    let request = StorageRequest { prefix: prefix.clone().into(), limit: ROWS_MAX.into(), depth };
    let stored = usage::storage::measure(request, |request| cluster.storage(request)).await?;
    let request =
        ActivityRequest { group: Group::Prefix.into(), period: 0, limit: MEMBER_ROWS_MAX };
    let members = cluster.activity(request, None).await?;
    let responses = || members.iter().filter_map(|(_, response)| response.as_ref());
    let writes = |prefix: &[u8]| -> i64 {
        let rows = responses().flat_map(|response| &response.rows);
        rows.filter(|row| row.prefix.starts_with(prefix)).map(|row| row.writes + row.deletes).sum()
    };
    let json = |prefix: &[u8], row: &Storage| {
        json!({
            "prefix": BASE64_STANDARD.encode(prefix),
            "keys": row.keys,
            "bytes": row.bytes,
            "old_bytes": row.old_bytes,
            "writes": writes(prefix),
        })
    };
    let rows = stored.rows.iter().map(|row| json(&row.prefix, row));
    Ok(json!({
        "rows": Vec::from_iter(rows),
        "total": json(&prefix, &stored.total.clone().unwrap_or_default()),
        "missing": missing_names(&members),
    }))
}

fn missing_names(members: &[MemberActivity]) -> Vec<String> {
    let missing = members.iter().filter(|(_, response)| response.is_none());
    missing.map(|(name, _)| name.clone()).collect()
}
