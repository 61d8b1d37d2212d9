// Answers mdBook's search box by scanning the text of each section. mdBook's own index finds only the start of a word, so
// it misses `abuse_reports` in a metric's name, and a setting's full key in the section of its table. `build` removes that
// index, and appends this file to mdBook's search script.
(() => {
  /** Splits a query into lower-case terms, without stop words and endings. Each part of a dotted key is a term. */
  function termsOf(query) {
    const words = query.toLowerCase().split(/[\s,?"`]+|(?<=[a-z])\.(?=[a-z])/).filter(Boolean);
    const significant = words.filter(elasticlunr.stopWordFilter);
    return (significant.length > 0 ? significant : words).map((word) => {
      const stem = /^[a-z]{5,}$/.test(word) ? elasticlunr.stemmer(word).replace(/i$/, "") : word;
      return word.startsWith(stem) ? stem : word;
    });
  }

  /** A short term must start a word, so that "sip" does not find "gossip". */
  function patternOf(term) {
    return new RegExp((term.length < 6 ? "(?<![a-z])" : "") + term.replace(/\W/g, "\\$&"), "gi");
  }

  const count = (text, pattern) => text.match(pattern)?.length ?? 0;

  /** Rates how well a section matches a pattern: headings count most, and a long body needs more hits. */
  function relevance({ title, breadcrumbs, body }, pattern) {
    const hits = count(body, pattern);
    const inHeadings = count(title, pattern) ? 0.5 + 0.5 / title.split(" ").length : 0;
    return inHeadings + 0.4 * Math.min(count(breadcrumbs, pattern), 2) + hits / (hits + 1 + Math.min(body.length / 1000, 5));
  }

  /** Puts the references first for the name of a setting, metric or standard, and otherwise the pages for operators. */
  function weight(url, query) {
    if (query.includes("_") && /\/(reference|metrics)\.html/.test(url)) return 3;
    if (/^(xep|rfc)/i.test(query) && url.includes("/support.html")) return 10;
    if (/^docs\/(api|architecture)\//.test(url)) return /[_/]/.test(query) ? 1 : 0.8;
    return /^(docs\/(adr|development|operations\/upgrading)|benches|fuzz|tests)\//.test(url) ? 0.6 : 1;
  }

  function search(sections, query) {
    const terms = termsOf(query);
    const patterns = terms.map(patternOf);
    const phrase = patternOf(query);
    const longest = patternOf(terms.reduce((a, b) => (b.length > a.length ? b : a), ""));
    const urls = window.search.doc_urls;
    const results = [];
    for (const [ref, section] of Object.entries(sections)) {
      const scores = patterns.map((pattern) => relevance(section, pattern));
      if (scores.length === 0 || scores.includes(0)) continue;
      let score = scores.reduce((a, b) => a + b) / scores.length + relevance(section, phrase);
      // A page that is named after the query is found at its top.
      const isTop = !urls[ref - 1]?.startsWith(urls[ref].split("#")[0]);
      const crumbs = section.breadcrumbs.split(" » ");
      const name = crumbs.at(-2) ?? "";
      if (isTop && patterns.every((pattern) => count(name, pattern))) score += 1.5 + 2 * Math.min(query.length / name.length, 1);
      // The excerpt starts shortly before the match.
      const match = section.body.search(count(section.body, phrase) ? phrase : longest);
      const body = section.body.slice(section.body.lastIndexOf(" ", match - 40) + 1).slice(0, 400);
      const breadcrumbs = [...new Set(crumbs)].join(" » ");
      results.push({ ref, score: score * weight(urls[ref], query), doc: { body, breadcrumbs } });
    }
    return results.sort((a, b) => b.score - a.score);
  }

  elasticlunr.Index.load = (sections) => ({ search: (query) => search(sections, query) });

  /** Scrolls from a result's heading to the table row that matches, because a table can be many screens long. */
  function showRow(query) {
    const heading = document.querySelector(":target");
    if (!heading || query.toLowerCase().endsWith(heading.textContent.toLowerCase())) return;
    const patterns = termsOf(query).map(patternOf).filter((pattern) => !count(heading.textContent, pattern));
    const matches = (element) => patterns.every((pattern) => count(element.innerText, pattern));
    for (let block = heading.nextElementSibling; block && !/^H\d$/.test(block.tagName); block = block.nextElementSibling) {
      if (!matches(block)) continue;
      const rows = [...block.querySelectorAll("tbody tr")];
      const row = rows.find((row) => matches(row.cells[0])) ?? rows.find(matches);
      if (row?.getBoundingClientRect().bottom > innerHeight) row.scrollIntoView({ block: "center" });
      return;
    }
  }

  const query = new URLSearchParams(location.search).get("highlight");
  if (query) addEventListener("load", () => document.fonts.ready.then(() => showRow(query)));
})();
