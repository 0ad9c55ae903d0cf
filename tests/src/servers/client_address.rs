//! nginx and HAProxy set up to report the client address, or to send a PROXY header.

use std::fs;
use std::net::SocketAddr;

use super::listens;
use crate::guard::find_program;
use crate::netns::Machine;
use crate::process::Process;

/// Replies on `plain` with the peer address and the forwarding headers, and on `told` with the
/// client of the required PROXY header.
pub fn nginx(machine: &Machine, plain: u16, proxied: u16) -> Process {
    let dir = machine.dir().join("told");
    fs::create_dir_all(&dir).expect("a directory for nginx");
    let at = dir.display();
    let text = format!(
        "pid {at}/nginx.pid;\nerror_log {at}/error.log;\nworker_processes 1;\nuser root;\nevents {{ worker_connections 512; }}\n\
         http {{\n  access_log off;\n  keepalive_requests 1000000;\n  default_type text/plain;\n  client_body_temp_path {at}/b;\n  \
           proxy_temp_path {at}/p;\n  fastcgi_temp_path {at}/f;\n  uwsgi_temp_path {at}/u;\n  scgi_temp_path {at}/s;\n  \
           server {{\n    listen 0.0.0.0:{plain};\n    location / {{ return 200 \
             \"$remote_addr|$http_x_forwarded_for|$http_forwarded|$http_x_forwarded_proto|$http_x_forwarded_port\\n\"; }}\n  }}\n  \
           server {{\n    listen 0.0.0.0:{proxied} proxy_protocol;\n    location / {{ return 200 \"$proxy_protocol_addr\\n\"; }}\n  }}\n}}\n"
    );
    let file = dir.join("nginx.conf");
    fs::write(&file, text).expect("nginx.conf");
    let program = find_program("nginx").expect("nginx is installed: the guard looked");
    let words = ["-c", &file.to_string_lossy(), "-g", "daemon off;"];
    let process = machine.spawn("nginx-told", program, &words);
    listens(machine, process, plain)
}

/// Replies with the client of the required PROXY header.
pub fn haproxy(machine: &Machine, port: u16) -> Process {
    let text = format!(
        "defaults\n  mode http\n  timeout connect 1s\n  timeout client 1m\n  timeout server 1m\nfrontend told\n  \
         bind 0.0.0.0:{port} accept-proxy\n  \
         http-request return status 200 content-type text/plain lf-string \"%[src]\\n\"\n"
    );
    listens(machine, start(machine, "haproxy-told", &text), port)
}

/// Forwards to `to`. The three ports send a PROXY v1 header, a v2 header and none.
pub fn in_front(machine: &Machine, ports: [u16; 3], to: SocketAddr) -> Process {
    let mut text =
        "defaults\n  mode tcp\n  timeout connect 1s\n  timeout client 1m\n  timeout server 1m\n"
            .to_owned();
    for (port, sends) in ports.iter().zip(["send-proxy", "send-proxy-v2", ""]) {
        text += &format!("listen on-{port}\n  bind 0.0.0.0:{port}\n  server one {to} {sends}\n");
    }
    listens(machine, start(machine, "haproxy-in-front", &text), ports[2])
}

fn start(machine: &Machine, name: &str, text: &str) -> Process {
    let file = machine.dir().join(format!("{name}.cfg"));
    fs::write(&file, text).expect("haproxy's configuration");
    let program = find_program("haproxy").expect("haproxy is installed: the guard looked");
    machine.spawn(name, program, &["-db", "-f", &file.to_string_lossy()])
}
