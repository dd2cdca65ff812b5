//! The table of sites.

use dynamo_overview::sites::Site;
use dynamo_overview::words::{duration, number};

use crate::html::{Html, all, html};

/// Nothing for a cluster without sites.
pub(crate) fn table(sites: &[Site]) -> Html {
    all((!sites.is_empty()).then(|| {
        html!(
            "<table><thead><tr><th>Site<th>Nodes<th class=wide>Round trip\
             <th class='number wide'>Writes kept<br>for it<th class=number>Behind by<br>at most\
             </thead><tbody>{}</table>",
            all(sites.iter().map(row))
        )
    }))
}

fn row(site: &Site) -> Html {
    let (shape, state) = match site.nodes_up {
        0 => ("down", "out of reach".to_owned()),
        up => {
            (if up == site.nodes { "up" } else { "lacking" }, format!("{up} of {} up", site.nodes))
        }
    };
    let trip = |(to, ms): (&String, &f64)| format!("{ms:.*} ms to {to}", usize::from(*ms < 10.0));
    let trips: Vec<String> = site.round_trips_ms.iter().map(trip).collect();
    html!(
        "<tr class='{}'><th scope=row>{}<td class='state {}'>{}<td class='trips wide'>{}\
         <td class='number wide {}'>{}<td class=number>{}</tr>",
        if site.nodes_up == 0 { "away" } else { "" },
        site.name,
        shape,
        state,
        if trips.is_empty() { "–".to_owned() } else { trips.join(", ") },
        if site.hints == 0 { "quiet" } else { "strong" },
        number(site.hints),
        site.lag_seconds.map_or_else(|| "–".to_owned(), duration)
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_row_tells_reach_distance_and_lag() {
        let site = |nodes_up| Site {
            name: "<east>".into(),
            nodes: 2,
            nodes_up,
            round_trips_ms: [("hall".to_owned(), 0.42), ("west".to_owned(), 40.4)].into(),
            hints: 0,
            lag_seconds: Some(7),
        };
        let text = table(&[site(1), site(0)]).0;
        let trips = "0.4 ms to hall, 40 ms to west";
        for expected in ["&lt;east&gt;", "1 of 2 up", "out of reach", trips, &duration(7)] {
            assert!(text.contains(expected), "{expected}: {text}");
        }
        assert_eq!(table(&[]).0, "");
    }
}
