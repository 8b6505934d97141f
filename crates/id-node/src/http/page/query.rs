//! The page's query parameters.

use super::{PATH, order::Sort, search::Search};

/// The parsed query string. Unknown or invalid parameters are ignored.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Query {
    pub(super) view: View,
    pub(super) search: Search,
    pub(super) sort: Sort,
    /// The 0-based page number. Larger numbers select the last page.
    pub(super) page: usize,
    /// Whether to show all gone peers.
    pub(super) all_gone: bool,
    /// The version of the content that a polling page already shows.
    pub(super) version: Option<String>,
}

/// What the page lists.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum View {
    #[default]
    Machines,
    Services,
    Members,
}

impl View {
    pub(super) const ALL: [Self; 3] = [Self::Machines, Self::Services, Self::Members];

    pub(super) fn as_str(self) -> &'static str {
        match self {
            Self::Machines => "machines",
            Self::Services => "services",
            Self::Members => "members",
        }
    }

    pub(super) fn url(self) -> String {
        Query { view: self, ..Query::default() }.url()
    }
}

impl Query {
    pub(super) fn read(query: &str) -> Self {
        let mut parsed = Self::default();
        for (key, value) in form_urlencoded::parse(query.as_bytes()) {
            match &*key {
                "view" => {
                    let view = View::ALL.into_iter().find(|it| it.as_str() == value);
                    parsed.view = view.unwrap_or_default();
                }
                "v" => parsed.version = Some(value.into_owned()),
                "q" => parsed.search = Search::new(&value),
                "sort" => parsed.sort = value.parse().unwrap_or_default(),
                "page" => parsed.page = value.parse().unwrap_or_default(),
                "gone" => parsed.all_gone = value == "all",
                _ => {}
            }
        }
        parsed
    }

    /// Returns the page's URL for this query.
    pub(super) fn url(&self) -> String {
        let search = self.search.as_str();
        let mut query = form_urlencoded::Serializer::new(String::new());
        if self.view != View::default() {
            query.append_pair("view", self.view.as_str());
        }
        if !search.is_empty() {
            query.append_pair("q", search);
        }
        if self.sort != Sort::default() {
            query.append_pair("sort", &self.sort.to_string());
        }
        if self.page > 0 {
            query.append_pair("page", &self.page.to_string());
        }
        if self.all_gone {
            query.append_pair("gone", "all");
        }
        match query.finish() {
            query if query.is_empty() => PATH.to_owned(),
            query => format!("{PATH}?{query}"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn invalid_parameters_are_ignored() {
        assert_eq!(Query::read(""), Query::default());
        assert_eq!(Query::read("sort=age&page=-1&other=x&&sort&gone=1&q=+"), Query::default());
    }

    #[test]
    fn released_urls_still_parse() {
        for column in ["node", "name", "blobs", "status", "path", "rtt", "seen", "from"] {
            let parsed = Query::read(&format!("sort=-{column}&page=2"));
            assert_eq!((parsed.sort.to_string(), parsed.page), (format!("-{column}"), 2));
        }
    }

    #[test]
    fn query_round_trips_through_url() {
        let query = "q=%3Cb%3E%26+r%C3%B4le%3Ddb&sort=-rtt&page=2&gone=all";
        let parsed = Query::read(query);
        assert_eq!(parsed.search.as_str(), "<b>& rôle=db");
        assert_eq!(parsed.url(), format!("/peers?{query}"));
        assert_eq!(Query::default().url(), "/peers");
    }
}
