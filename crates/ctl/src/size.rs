//! Formats sizes in decimal units, as etcdctl does.
//!
//! Source: `github.com/dustin/go-humanize`.

/// Formats a size in decimal units, as in `2.1 GB`.
///
/// Compat: like etcdctl, reinterprets a negative number as unsigned. So a quota of -1, which means no limit, is shown
/// as `18 EB`.
#[must_use]
pub fn size(bytes: i64) -> String {
    let bytes = bytes.cast_unsigned();
    if bytes < 10 {
        return format!("{bytes} B");
    }
    let (mut unit, mut names) = (1_u64, ["B", "kB", "MB", "GB", "TB", "PB", "EB"].iter());
    let mut name = names.next().copied().unwrap_or_default();
    while bytes / unit >= 1000 {
        unit *= 1000;
        name = names.next().copied().unwrap_or_default();
    }
    // The number of tenths, with halves rounded up.
    let tenths = (u128::from(bytes) * 20 / u128::from(unit)).div_ceil(2);
    if tenths < 100 {
        return format!("{}.{} {name}", tenths / 10, tenths % 10);
    }
    // From 10 on, no decimal place is shown. Go rounds the tenths a second time for this, with halves to the even
    // number.
    let (whole, part) = (tenths / 10, tenths % 10);
    let up = part > 5 || (part == 5 && whole % 2 == 1);
    format!("{} {name}", whole + u128::from(up))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_are_rounded_and_formatted_with_decimal_units() {
        let check = |bytes, want: &str| assert_eq!(size(bytes), want);
        check(9, "9 B");
        check(20_480, "20 kB");
        check(16_384, "16 kB");
        check(2_147_483_648, "2.1 GB");
        check(6_100_000, "6.1 MB");
        check(999, "999 B");
        check(82_854_982, "83 MB");
        check(1000, "1.0 kB");
        check(9_949, "9.9 kB");
        check(9_950, "10 kB");
        check(999_999, "1000 kB");
        check(-1, "18 EB");
    }
}
