//! HTML pages of proxied servers: their links are changed as the page passes, part by part, packed or not. A page is never
//! gathered; what is held back is at most one tag that has not come whole.

use std::borrow::Cow;
use std::cell::RefCell;
use std::io::{self, Write};
use std::rc::Rc;
use std::sync::LazyLock;

use bytes::Bytes;
use flate2::Compression;
use flate2::write::{DeflateDecoder, DeflateEncoder, GzEncoder, MultiGzDecoder, ZlibDecoder, ZlibEncoder};
use futures::{Stream, StreamExt, stream};
use lol_html::html_content::Element;
use lol_html::{ElementContentHandlers, HandlerResult, HtmlRewriter, MemorySettings, Selector, Settings};

use super::links::Links;

/// How long a tag may be whose links are changed: pictures may be written into theirs. What follows a longer one passes as it is.
const TAG_BYTES_MAX: usize = 16 << 20;

/// Which attributes hold links: those that kube-apiserver changes.
static ATTRIBUTES: [(&str, &[&str]); 25] = [
    ("a", &["href"]),
    ("applet", &["codebase"]),
    ("area", &["href"]),
    ("audio", &["src"]),
    ("base", &["href"]),
    ("blockquote", &["cite"]),
    ("body", &["background"]),
    ("button", &["formaction"]),
    ("command", &["icon"]),
    ("del", &["cite"]),
    ("embed", &["src"]),
    ("form", &["action"]),
    ("frame", &["longdesc", "src"]),
    ("head", &["profile"]),
    ("html", &["manifest"]),
    ("iframe", &["longdesc", "src"]),
    ("img", &["longdesc", "src", "usemap"]),
    ("input", &["src", "usemap", "formaction"]),
    ("ins", &["cite"]),
    ("link", &["href"]),
    ("object", &["classid", "codebase", "data", "usemap"]),
    ("q", &["cite"]),
    ("script", &["src"]),
    ("source", &["src"]),
    ("video", &["poster", "src"]),
];

static SELECTORS: LazyLock<Vec<(Selector, &'static str)>> = LazyLock::new(|| {
    let pairs = ATTRIBUTES
        .iter()
        .flat_map(|(tag, names)| names.iter().map(move |name| (tag, *name)));
    let selector = |(tag, name): (&&str, &'static str)| {
        let text = format!("{tag}[{name}]");
        (
            text.parse::<Selector>().expect("a tag with an attribute is a selector"),
            name,
        )
    };
    pairs.map(selector).collect()
});

/// How a page is packed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Packing {
    /// Not at all.
    None,
    /// `gzip`.
    Gzip,
    /// `deflate`: with zlib's header, as the word means, or without, as some servers have it.
    Deflate,
}

impl Packing {
    /// Reads a `Content-Encoding`; `None` for one that cannot be looked into.
    pub fn read(encoding: &str) -> Option<Packing> {
        match encoding.trim().to_ascii_lowercase().as_str() {
            "" | "identity" => Some(Packing::None),
            "gzip" | "x-gzip" => Some(Packing::Gzip),
            "deflate" => Some(Packing::Deflate),
            _ => None,
        }
    }
}

/// Of the packings that a client takes, those that can be looked into: a browser that asks for a page would get one with dead
/// links otherwise.
pub fn readable(accepted: &str) -> String {
    let is_readable = |entry: &&str| {
        let name = entry.split(';').next().unwrap_or_default();
        Packing::read(name).is_some()
    };
    accepted.split(',').filter(is_readable).collect::<Vec<_>>().join(",")
}

/// Packs or unpacks what is written into it.
trait Coder: Write {
    /// What has come out.
    fn take(&mut self) -> Vec<u8>;
    /// No more comes in.
    fn end(&mut self) -> io::Result<()>;
}

macro_rules! coders {
    ($($coder:ident)*) => {$(
        impl Coder for $coder<Vec<u8>> {
            fn take(&mut self) -> Vec<u8> {
                std::mem::take(self.get_mut())
            }

            fn end(&mut self) -> io::Result<()> {
                self.try_finish()
            }
        }
    )*};
}
coders!(MultiGzDecoder GzEncoder ZlibDecoder ZlibEncoder DeflateDecoder DeflateEncoder);

type Coders = (Box<dyn Coder>, Box<dyn Coder>);

/// What unpacks a body that begins with this byte, and what packs it alike.
fn coders(packing: Packing, first: u8) -> Option<Coders> {
    let (out, level) = (Vec::new, Compression::fast());
    Some(match packing {
        Packing::None => return None,
        Packing::Gzip => (
            Box::new(MultiGzDecoder::new(out())),
            Box::new(GzEncoder::new(out(), level)),
        ),
        // zlib's header names the method, 8, in its lower half. No compressor begins a bare stream so.
        Packing::Deflate if first & 0x0f == 8 => (
            Box::new(ZlibDecoder::new(out())),
            Box::new(ZlibEncoder::new(out(), level)),
        ),
        Packing::Deflate => (
            Box::new(DeflateDecoder::new(out())),
            Box::new(DeflateEncoder::new(out(), level)),
        ),
    })
}

type Sink = Box<dyn FnMut(&[u8])>;

/// A page on its way through.
pub struct Page {
    packing: Packing,
    /// Made with the first byte.
    coders: Option<Coders>,
    begun: bool,
    /// `None` after a tag that was too long.
    rewriter: Option<HtmlRewriter<'static, Sink>>,
    written: Rc<RefCell<Vec<u8>>>,
}

impl Page {
    /// A page whose links become what `links` says.
    pub fn new(links: Links, packing: Packing) -> Page {
        let links = Rc::new(links);
        let memory = MemorySettings::new()
            .with_max_allowed_memory_usage(TAG_BYTES_MAX)
            .with_graceful_bail_out_on_memory_limit_exceeded(true);
        // Markup that a browser may read in two ways is no reason to break a page.
        let mut settings = Settings::new().with_memory_settings(memory).with_strict(false);
        for (selector, name) in SELECTORS.iter() {
            let links = Rc::clone(&links);
            let change = move |element: &mut Element<'_, '_>| -> HandlerResult {
                let link = element.get_attribute(name).unwrap_or_default();
                // The value is as it was written, entities and all: they have no part in how a link begins.
                match links.moved(link.trim_matches([' ', '\t', '\n', '\r', '\x0c'])) {
                    Some(moved) => Ok(element.set_attribute(name, &moved)?),
                    None => Ok(()),
                }
            };
            let handlers = ElementContentHandlers::default().element(change);
            settings = settings.append_element_content_handler((Cow::Borrowed(selector), handlers));
        }
        let written = Rc::new(RefCell::new(Vec::new()));
        let out = Rc::clone(&written);
        let sink: Sink = Box::new(move |part: &[u8]| out.borrow_mut().extend_from_slice(part));
        Page {
            packing,
            coders: None,
            begun: false,
            rewriter: Some(HtmlRewriter::new(settings, sink)),
            written,
        }
    }

    /// What can go on after this part has come.
    fn pass(&mut self, part: &[u8]) -> io::Result<Bytes> {
        if let (false, Some(first)) = (self.begun, part.first()) {
            self.begun = true;
            self.coders = coders(self.packing, *first);
        }
        let Some((mut unpacker, mut packer)) = self.coders.take() else {
            return Ok(self.change(part).into());
        };
        unpacker.write_all(part)?;
        unpacker.flush()?;
        packer.write_all(&self.change(&unpacker.take()))?;
        // A page that comes slowly is read as it comes.
        packer.flush()?;
        let out = packer.take();
        self.coders = Some((unpacker, packer));
        Ok(out.into())
    }

    /// What is left when no more comes.
    fn end(mut self) -> io::Result<Bytes> {
        let Some((mut unpacker, mut packer)) = self.coders.take() else {
            return Ok(self.rest(&[]).into());
        };
        unpacker.end()?;
        let rest = self.rest(&unpacker.take());
        packer.write_all(&rest)?;
        packer.end()?;
        Ok(packer.take().into())
    }

    fn change(&mut self, part: &[u8]) -> Vec<u8> {
        let Some(rewriter) = &mut self.rewriter else {
            return part.to_vec();
        };
        if let Err(error) = rewriter.write(part) {
            // It has written all that it had.
            tracing::info!(%error, "the links of a proxied page are left as they are from here on");
            self.rewriter = None;
        }
        self.written.take()
    }

    fn rest(mut self, part: &[u8]) -> Vec<u8> {
        let mut out = self.change(part);
        if let Some(rewriter) = self.rewriter.take() {
            // What it fails at is as above.
            let _ = rewriter.end();
        }
        out.append(&mut self.written.take());
        out
    }
}

/// A body's parts, with the links changed.
pub fn changed<E: Into<Box<dyn std::error::Error + Send + Sync>>>(
    page: Page,
    parts: impl Stream<Item = Result<Bytes, E>> + Unpin,
) -> impl Stream<Item = io::Result<Bytes>> {
    let steps = stream::try_unfold(Some((page, parts)), |going| async move {
        let Some((mut page, mut parts)) = going else {
            return Ok(None);
        };
        match parts.next().await {
            Some(part) => {
                let out = page.pass(&part.map_err(io::Error::other)?)?;
                Ok(Some((out, Some((page, parts)))))
            }
            None => Ok(Some((page.end()?, None))),
        }
    });
    // An empty part would end a chunked body.
    steps.filter(|part| std::future::ready(!matches!(part, Ok(part) if part.is_empty())))
}

#[cfg(test)]
mod tests {
    use super::*;

    const PAGE: &str = "<!DOCTYPE html><HTML><head><base href='/'><script>if (a < b) { '<a href=\"/no\">' }</script></head>\
        <body><!-- <a href=\"/no\"> --><a class=x HREF=/one?a=1&amp;b=2>1</a> <a href=\"two\">2</a><img src=\" /three \" alt='&lt;'>\
        <p data-href=\"/no\">Gr\u{fc}\u{df}e</p></body></HTML>";
    const CHANGED: &str = "<!DOCTYPE html><HTML><head><base href=\"/p/\"><script>if (a < b) { '<a href=\"/no\">' }</script></head>\
        <body><!-- <a href=\"/no\"> --><a class=x href=\"/p/one?a=1&amp;b=2\">1</a> <a href=\"two\">2</a><img src=\"/p/three\" alt='&lt;'>\
        <p data-href=\"/no\">Gr\u{fc}\u{df}e</p></body></HTML>";

    fn through(packing: Packing, body: &[u8], part: usize) -> Vec<u8> {
        let page = Page::new(Links::new("/p", &[], "localhost"), packing);
        let parts = body
            .chunks(part)
            .map(|part| Ok::<_, io::Error>(Bytes::copy_from_slice(part)));
        let parts = futures::executor::block_on_stream(Box::pin(changed(page, stream::iter(parts))));
        parts.flat_map(Result::unwrap).collect()
    }

    fn coded(mut coder: impl Coder, body: &[u8]) -> Vec<u8> {
        coder.write_all(body).unwrap();
        coder.end().unwrap();
        coder.take()
    }

    #[test]
    fn links_change_wherever_the_parts_end() {
        for part in [1, 7, 4096] {
            let out = String::from_utf8(through(Packing::None, PAGE.as_bytes(), part)).unwrap();
            assert_eq!(out.to_lowercase(), CHANGED.to_lowercase(), "{part}");
        }
    }

    #[test]
    fn packed_pages_stay_packed_as_they_were() {
        let level = Compression::default;
        let page = PAGE.as_bytes();
        let gzip = coded(GzEncoder::new(Vec::new(), level()), page);
        let zlib = coded(ZlibEncoder::new(Vec::new(), level()), page);
        let bare = coded(DeflateEncoder::new(Vec::new(), level()), page);
        for part in [1, 100, 4096] {
            let gzip = through(Packing::Gzip, &gzip, part);
            let zlib = through(Packing::Deflate, &zlib, part);
            let bare = through(Packing::Deflate, &bare, part);
            for out in [
                coded(MultiGzDecoder::new(Vec::new()), &gzip),
                coded(ZlibDecoder::new(Vec::new()), &zlib),
                coded(DeflateDecoder::new(Vec::new()), &bare),
            ] {
                assert_eq!(String::from_utf8(out).unwrap().to_lowercase(), CHANGED.to_lowercase());
            }
        }
        assert!(through(Packing::Gzip, &[], 1).is_empty(), "no body, no page");
    }

    #[test]
    fn a_page_goes_on_while_it_comes_and_a_tag_without_end_is_no_trap() {
        let mut page = Page::new(Links::new("/p", &[], ""), Packing::None);
        let text = vec![b'x'; 1 << 20];
        for _ in 0..40 {
            let held = text.len() - page.pass(&text).unwrap().len();
            assert!(held < 100, "{held} bytes were held back");
        }
        let tag = [b"<img src=\"/".to_vec(), vec![b'y'; TAG_BYTES_MAX + 1]].concat();
        let mut out: Vec<u8> = Vec::new();
        for part in [&tag[..], b"\"><a href=\"/z\">"] {
            out.extend(page.pass(part).unwrap());
        }
        out.extend(page.end().unwrap());
        assert_eq!(out.len(), tag.len() + 15, "nothing is lost");
    }

    #[test]
    fn browsers_get_pages_that_can_be_looked_into() {
        assert_eq!(readable("gzip, deflate, br, zstd"), "gzip, deflate");
        assert_eq!(readable("br;q=1, gzip;q=0.5, *;q=0"), " gzip;q=0.5");
        assert_eq!(Packing::read("br"), None);
    }
}
