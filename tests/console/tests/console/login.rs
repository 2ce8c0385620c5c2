//! The console while authentication is enabled.

use quorate_console_tests::{Browser, Console, Key, Role, Story, base64, prefix_end};
use serde_json::json;

#[test]
fn users_log_in_and_can_do_what_their_roles_permit() {
    let (mut console, browser) = Story::start();
    console.put("/team/a", "visible");
    console.put("/secret", "hidden");
    let call = |path: &str, body| console.call(0, path, &body);
    let lease = call("lease/grant", json!({"TTL": 600}))["ID"].clone();
    call("kv/put", json!({"key": base64("/team/worker"), "lease": lease}));
    console.add_user("ann");
    let range = json!({"permType": "READ", "key": base64("/team/"), "range_end": base64(prefix_end("/team/"))});
    call("auth/role/grant", json!({"name": "ann", "perm": range}));
    console.enable_auth();

    browser.open(&format!("{}/#changes?prefix=/team/&recent=500", console.url));
    browser.see("This cluster has authentication enabled");
    // Regular calls do not open the dialog again after the user has closed it.
    let error = browser.run_async(
        "const { call } = await import('/api.js');
         return call('kv/range', { key: 'YQ==' }, { isBackground: true }).catch((error) => error.message);",
    );
    assert_eq!(error, "user name is empty");
    browser.key(Key::Escape);
    browser.see("You are not logged in");
    browser.click("Log in");
    browser.see("This cluster has authentication enabled");
    browser.type_text("ann");
    browser.key(Key::Tab);
    browser.type_text("wrong");
    browser.key(Key::Enter);
    browser.see("The user name or the password is wrong");
    browser.type_text("pw");
    browser.key(Key::Enter);
    browser.see("Log out");
    browser.see("/team/a");
    browser.see_no("user name is empty");
    console.kill(Role::Leader);
    browser.open(&format!("{}/#keys?key=/team/a", console.url));
    browser.see("visible");
    browser.open(&format!("{}/#keys?key=/team/worker", console.url));
    browser.see("visible only to root");
    browser.open(&format!("{}/#keys?key=/secret", console.url));
    browser.see("permission denied");
    browser.see("Log in as another user");

    browser.click("Log out");
    browser.see("This cluster has authentication enabled");
    browser.type_text("root");
    browser.key(Key::Tab);
    browser.type_text("pw");
    browser.key(Key::Enter);
    browser.see("hidden");
    browser.click("Access");
    browser.see("ann\tann");
    browser.see("read /team/\u{2026}");
    browser.fill("Key", "/team/x");
    browser.see("ann by ann");
    let answers = "[...document.querySelectorAll('.answer dd')].map((one) => one.textContent)";
    assert_eq!(
        browser.run(&format!("return {answers}")),
        json!(["ann by annroot by root", "root by root"])
    );
    browser.fill("Key", "/secret");
    browser.see_no("ann by ann");
    assert_eq!(browser.run("return document.cookie"), "");
}

#[test]
fn users_see_their_rights_and_only_the_pages_and_buttons_for_them() {
    let (mut console, browser) = Story::start();
    console.add_user("ann");
    console.add_user("guest");
    for (kind, prefix) in [("READ", "/team/"), ("WRITE", "/team/ann/")] {
        console.put(format!("{prefix}a"), "1");
        let range = json!({"permType": kind, "key": base64(prefix), "range_end": base64(prefix_end(prefix))});
        console.call(0, "auth/role/grant", &json!({"name": "ann", "perm": range}));
    }
    console.put("__quorate/limits/prefix//team/", "keys=7");
    console.enable_auth();
    let see_all = |selector: &str, texts: &str| {
        browser.wait(&format!(
            "[...document.querySelectorAll('{selector}')].filter((one) => one.checkVisibility()).map((one) => one.innerText).join() === '{texts}'"
        ));
    };
    browser.open(&console.url);
    browser.log_in("ann");
    browser.see("team/");
    see_all("#views a", "Keys,Changes,Cluster,Access");
    console.kill(Role::Follower);
    for (page, text, buttons) in [
        ("keys?key=/team/a", "Download", "Copy name,Duplicate"),
        ("keys?key=/team/ann/a", "Download", "Copy name,Edit,Duplicate,Delete"),
        ("keys?prefix=/team/", "2 keys", "Export"),
        ("keys?prefix=/", "do not cover this whole folder", ""),
        ("changes?recent=100000", "/team/ann/a", ""),
        ("cluster", "Follower", ""),
        ("access", "write /team/ann/", ""),
        ("access", "keys: 2 of 7", ""),
    ] {
        browser.open(&format!("{}/#{page}", console.url));
        browser.see(text);
        see_all("main .tools button", buttons);
        browser.see_no("Download snapshot");
        browser.see_no("permission denied");
    }
    browser.click("Log out");
    browser.see("This cluster has authentication enabled");
    browser.log_in("guest");
    browser.see("Your rights");
    see_all("#views a", "Cluster,Access");
    browser.see_no("Your limits");
}

#[test]
fn a_new_role_changes_the_buttons_and_a_new_password_needs_a_login() {
    let (console, browser) = (Console::start(), Browser::start());
    console.put("/team/a", "1");
    console.add_user("ann");
    let grant = |kind| {
        let range =
            json!({"permType": kind, "key": base64("/team/"), "range_end": base64("/team0")});
        console.call(0, "auth/role/grant", &json!({"name": "ann", "perm": range}));
    };
    grant("READ");
    console.enable_auth();
    browser.open(&format!("{}/#keys?key=/team/a", console.url));
    browser.log_in("ann");
    browser.wait("visible('Download') && !visible('Edit')");
    grant("READWRITE");
    browser.wait("visible('Edit')");
    grant("READ");
    browser.wait("visible('Download') && !visible('Edit')");

    console.call(0, "auth/user/changepw", &json!({"name": "ann", "password": "pw"}));
    browser.see("This cluster has authentication enabled");
    browser.click("Cancel");
    browser.see("You are not logged in");
    browser.see("Not up to date since");
    console.put("/team/new", "");
    browser.click("Log in");
    browser.log_in("ann");
    browser.wait("document.querySelector('.tree').innerText.includes('new')");
    browser.see_no("Not up to date");
}

#[test]
fn the_calls_of_the_console_need_the_rights_of_their_methods() {
    let (console, browser) = (Console::start(), Browser::start());
    console.call(0, "lease/grant", &json!({"ID": 10, "TTL": 600}));
    console.call(0, "kv/put", &json!({"key": base64("/secret"), "lease": 10}));
    console.add_user("ann");
    console.enable_auth();
    let results = || {
        browser.run_async(
            "const { call } = await import('/api.js');
             const paths = ['console/describe', 'console/activity', 'console/storage', 'usage/leases'];
             const send = (path) => call(path, path.startsWith('console') ? { values: [], group: 'PREFIX' } : {}, { isBackground: true });
             return Promise.all(paths.map((path) => send(path).then(() => 'done', (error) => error.message)));",
        )
    };
    browser.open(&format!("{}/#access", console.url));
    assert_eq!(results(), json!(vec!["user name is empty"; 4]));
    browser.log_in("ann");
    browser.see("Your rights");
    let denied = "permission denied";
    assert_eq!(results(), json!(["done", denied, denied, denied]));
}
