//! The elements of charts, as SVG.

use std::fmt::Write as _;

/// The width of a chart, in its own units: a page may show it larger or smaller.
pub const WIDTH: f64 = 900.0;

/// The beginning of a chart. It ends with `</svg>`.
pub fn head(height: f64) -> String {
    format!(
        "<svg xmlns=\"http://www.w3.org/2000/svg\" viewBox=\"0 0 {WIDTH} {height}\" font-family=\"sans-serif\" \
         font-size=\"11\" fill=\"#333\">\n<rect width=\"100%\" height=\"100%\" fill=\"#fff\"/>\n"
    )
}

pub fn rectangle(svg: &mut String, (x, y): (f64, f64), (width, height): (f64, f64), colour: &str) {
    writeln!(svg, r#"<rect x="{x:.1}" y="{y:.1}" width="{width:.1}" height="{height:.1}" fill="{colour}"/>"#)
        .expect("a string can grow");
}

pub fn line(svg: &mut String, from: (f64, f64), to: (f64, f64)) {
    path(svg, [from, to].into_iter(), r##"stroke="#ddd""##);
}

/// A line through these points, or an area, depending on `style`.
pub fn path(svg: &mut String, points: impl Iterator<Item = (f64, f64)>, style: &str) {
    let points: Vec<String> = points.map(|(x, y)| format!("{x:.1} {y:.1}")).collect();
    if !points.is_empty() {
        writeln!(svg, r#"<path d="M{}" {style}/>"#, points.join("L")).expect("a string can grow");
    }
}

/// `anchor`: the part of the text that is at this place: start, middle or end.
pub fn text(svg: &mut String, x: f64, y: f64, anchor: &str, text: &str) {
    writeln!(svg, r#"<text x="{x:.1}" y="{y:.1}" text-anchor="{anchor}">{}</text>"#, escaped(text))
        .expect("a string can grow");
}

/// A text as XML and HTML need it, also in an attribute.
pub fn escaped(text: &str) -> String {
    text.replace('&', "&amp;").replace('<', "&lt;").replace('"', "&quot;")
}
