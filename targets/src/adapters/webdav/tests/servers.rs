//! Real WebDAV servers. Each function answers `None` where its server is not installed.

use std::fs;
use std::io::Write;
use std::path::Path;
use std::process::{Command, Stdio};

use crate::conformance::program::{Program, installed};

const APACHE_MODULES: &str = "/usr/lib/apache2/modules";
const NGINX_MODULE: &str = "/usr/lib/nginx/modules/ngx_http_dav_ext_module.so";
const SABRE: &str = "/usr/share/php/Sabre/autoload.php";
pub const USER: &str = "ann";
pub const PASSWORD: &str = "pass:word ü";
/// For files of plain passwords, in which a colon ends the password.
pub const PLAIN_PASSWORD: &str = "pass word ü";
/// The settings that `docs/targets/targets.md` gives for nginx.
pub const NGINX: &str = "dav_methods PUT DELETE MKCOL; dav_ext_methods PROPFIND; client_max_body_size 16m;";

pub fn apache() -> Option<Program> {
    Program::start("apache2", |command, root, port| {
        let mut password = Command::new("htpasswd");
        password.args(["-niB", "-C", "4", USER]).stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut made = password.spawn().unwrap();
        made.stdin.take().unwrap().write_all(PASSWORD.as_bytes()).unwrap();
        fs::write(root.join("users"), made.wait_with_output().unwrap().stdout).unwrap();
        let is_root = rustix::process::geteuid().is_root();
        if is_root {
            // A server that root starts works as this user.
            assert!(Command::new("chown").args(["-R", "www-data:www-data"]).arg(root).status().unwrap().success());
        }
        fs::write(root.join("conf"), apache_conf(root, port, is_root)).unwrap();
        command.args(["-DFOREGROUND", "-f"]).arg(root.join("conf"));
    })
}

fn apache_conf(root: &Path, port: u16, is_root: bool) -> String {
    let dir = root.display();
    let mut out = format!(
        "ServerRoot {dir}\nServerName localhost\nListen 127.0.0.1:{port}\nPidFile {dir}/pid\nErrorLog {dir}/log\n\
         DavLockDB {dir}/files.lock\nMutex sem\n"
    );
    let modules = ["mpm_event", "authn_core", "authz_core", "authz_user", "authn_file", "auth_basic", "dav", "dav_fs"];
    for name in modules {
        out += &format!("LoadModule {name}_module {APACHE_MODULES}/mod_{name}.so\n");
    }
    if is_root {
        out += "User www-data\nGroup www-data\n";
    }
    out + &format!(
        "DocumentRoot {dir}/files\n<Directory {dir}/files>\nDav On\nAuthType Basic\nAuthName test\n\
         AuthUserFile {dir}/users\nRequire valid-user\n</Directory>\n"
    )
}

pub fn nginx(settings: &str) -> Option<Program> {
    installed(NGINX_MODULE)?;
    Program::start("nginx", |command, root, port| {
        fs::write(root.join("users"), format!("{USER}:{{PLAIN}}{PLAIN_PASSWORD}\n")).unwrap();
        let dir = root.display();
        let user = if rustix::process::geteuid().is_root() { "user root;" } else { "" };
        let paths = ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"].map(|n| format!("{n}_temp_path {dir}/tmp;"));
        let conf = format!(
            "load_module {NGINX_MODULE}; daemon off; worker_processes 1; {user} pid {dir}/pid; events {{}}\n\
             http {{ access_log off; {} server {{ listen 127.0.0.1:{port}; root {dir}/files;\n\
             location / {{ auth_basic test; auth_basic_user_file {dir}/users; {settings} }} }} }}\n",
            paths.join(" ")
        );
        fs::write(root.join("conf"), conf).unwrap();
        command.args(["-e", "stderr", "-c"]).arg(root.join("conf"));
    })
}

pub fn lighttpd() -> Option<Program> {
    Program::start("lighttpd", |command, root, port| {
        fs::write(root.join("users"), format!("{USER}:{PLAIN_PASSWORD}\n")).unwrap();
        let dir = root.display();
        let conf = format!(
            r#"server.modules = ("mod_auth", "mod_authn_file", "mod_webdav")
            server.bind = "127.0.0.1"
            server.port = {port}
            server.document-root = "{dir}/files"
            webdav.activate = "enable"
            auth.backend = "plain"
            auth.backend.plain.userfile = "{dir}/users"
            auth.require = ("/" => ("method" => "basic", "realm" => "test", "require" => "valid-user"))
            "#
        );
        fs::write(root.join("conf"), conf).unwrap();
        command.args(["-D", "-f", "conf"]);
    })
}

/// The library that answers WebDAV in Nextcloud and ownCloud, over plain files.
pub fn sabre() -> Option<Program> {
    installed(SABRE)?;
    Program::start("php", |command, root, port| {
        let script = format!(
            "<?php require '{SABRE}';
            class Login extends Sabre\\DAV\\Auth\\Backend\\AbstractBasic {{
                protected function validateUserPass($user, $word) {{ return $user === '{USER}' && $word === '{PASSWORD}'; }}
            }}
            $server = new Sabre\\DAV\\Server(new Sabre\\DAV\\FS\\Directory('files'));
            $server->setBaseUri('/');
            $server->addPlugin(new Sabre\\DAV\\Auth\\Plugin(new Login(), 'test'));
            $server->exec();"
        );
        fs::write(root.join("dav.php"), script).unwrap();
        command.args(["-q", "-S", &format!("127.0.0.1:{port}"), "dav.php"]);
    })
}

pub fn rclone() -> Option<Program> {
    Program::rclone("webdav", |command, _| {
        command.env("RCLONE_USER", USER).env("RCLONE_PASS", PASSWORD);
    })
}
