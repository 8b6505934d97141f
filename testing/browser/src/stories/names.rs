//! Names are shown in full at every width, and duplicates are marked.

use anyhow::Result;

use super::{Stage, all};
use crate::{browser::Window, crowd::Crowd};

/// Window widths on both sides of each breakpoint of the style sheet.
const WIDTHS: [u32; 8] = [360, 800, 801, 1120, 1121, 1280, 1600, 1920];

const NAMES: &str = "[...document.querySelectorAll('tbody th')]";

pub(super) async fn tell(stage: &Stage) -> Result<String> {
    let (browser, longest) = (&stage.browser, "w".repeat(64));
    let crowd = Crowd::called(&["DESKTOP-4F7K2QX", &longest, "db.lan", "DB.lan"]).await?;
    browser.open(&crowd.url).await?;
    let fit = format!(
        "{NAMES}.every((it) => it.scrollWidth <= it.clientWidth && it.scrollHeight <= it.clientHeight)"
    );
    let one_line = format!(
        "{NAMES}.find((it) => it.textContent === 'DESKTOP-4F7K2QX').firstChild.getClientRects().length === 1"
    );
    for width in WIDTHS {
        browser.resize_to(width, 900).await?;
        browser.expect(&format!("no name is truncated at {width} px"), &fit).await?;
        browser.expect(&format!("15 letters fit on a line at {width} px"), &one_line).await?;
    }
    browser.resize(Window::Wide).await?;
    let marked = format!("{NAMES}.filter((it) => it.innerText.endsWith('duplicate')).length === 2");
    browser.expect("both duplicates are marked", &marked).await?;
    if let Some(axe) = &stage.axe {
        all::look(browser, axe).await?;
    }
    browser.picture_all("names").await?;
    browser.leave().await?;
    crowd.close().await;
    Ok(format!(
        "names of up to 64 letters are whole at {} widths; duplicates are marked",
        WIDTHS.len()
    ))
}
