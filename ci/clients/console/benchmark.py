"""Measures how long each screen takes from navigation to its figures, in a browser with an empty cache."""

import statistics

from browser import SCREENS, tab

ROUNDS = 7
# Resolves in the frame after the element appears.
STOPWATCH = """window.shownAt = new Promise(resolve => new MutationObserver(() => {
  if (document.querySelector(%r)) requestAnimationFrame(() => setTimeout(() => resolve(performance.now())));
}).observe(document, {childList: true, subtree: true}))"""


def run(site):
    for name, (link, ready) in SCREENS.items():
        times = []
        for _ in range(ROUNDS):
            with tab(site) as view:
                view.page.add_init_script(STOPWATCH % ready)
                view.open(link)
                times.append(view.page.evaluate("window.shownAt"))
        print(f"note {name}: median {statistics.median(times):.0f} ms, slowest {max(times):.0f} ms", flush=True)
