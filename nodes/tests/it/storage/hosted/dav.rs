//! The requests of WebDAV that a target uses, as RFC 4918 has them. Long listings come in pages, as from Jianguoyun.

use super::{Request, Response, Store};

const PAGE_LEN: usize = 5;

pub(super) fn answer(store: &mut Store, request: &Request) -> Response {
    let path = request.path.as_str();
    let exists = store.folders.contains(path) || store.visible(path).is_some();
    match request.method.as_str() {
        "PUT" | "MKCOL" if store.lacks_parent(request) => store.error(409, "Conflict"),
        "MKCOL" if exists => store.error(405, "MethodNotAllowed"),
        "MKCOL" => {
            store.folders.insert(path.to_owned());
            Response::new(201, "")
        }
        "PUT" if exists && request.has("if-none-match") => store.error(412, "PreconditionFailed"),
        "PUT" => {
            store.put(path, Some(request.body.clone()));
            Response::new(201, "")
        }
        _ if !exists => store.error(404, "NotFound"),
        "DELETE" => {
            let stays = |name: &String| name != path && !name.starts_with(&format!("{path}/"));
            store.folders.retain(stays);
            store.files.retain(|name, _| stays(name));
            Response::new(204, "")
        }
        "PROPFIND" => listing(store, request),
        _ => Response::file(request, store.visible(path).unwrap_or_default()),
    }
}

fn listing(store: &Store, request: &Request) -> Response {
    let is_asked = |name: &&String| {
        let is_inside = name.rsplit_once('/').is_some_and(|(parent, _)| parent == request.path);
        **name == request.path || (is_inside && request.headers["depth"] != "0")
    };
    let row = |name: &String| {
        let about = match store.visible(name) {
            Some(bytes) => format!("<resourcetype/><getcontentlength>{}</getcontentlength>", bytes.len()),
            None => "<resourcetype><collection/></resourcetype>".to_owned(),
        };
        let href = name.replace(' ', "%20");
        format!("<response><href>/{href}</href><propstat><prop>{about}</prop></propstat></response>")
    };
    let rows: Vec<String> = store.folders.iter().chain(store.files.keys()).filter(is_asked).map(row).collect();
    let first = request.query.get("from").map_or(0, |from| from.parse().unwrap());
    let next = first + PAGE_LEN;
    let page: String = rows.iter().skip(first).take(PAGE_LEN).map(String::as_str).collect();
    let response = Response::new(207, format!("<multistatus xmlns='DAV:'>{page}</multistatus>"));
    if next < rows.len() { response.with("Link", format!("<?from={next}>; rel=\"next\"")) } else { response }
}
