// Runs in the theme's search worker, before the theme's own code, and adjusts queries and results.

let typed = "";

/** Returns the words of a query or heading, without markup, articles or the value of a flag. */
function words(text) {
  const all = text.toLowerCase().replace(/<[^>]*>|=\S*/g, "").match(/\w+/g) ?? [];
  return all.filter((word) => !["a", "an", "the"].includes(word)).join(" ");
}

/** Makes a word mandatory, unless it is too common to be in the index, such as "no". */
function required(word) {
  return word && lunr.stopWordFilter(word) ? `+${word}*` : word;
}

addEventListener("message", ({ data: request }) => {
  if (typeof request.data !== "string") return;
  typed = request.data;
  request.data = typed
    // The theme reads a leading dash as "exclude this word".
    .replace(/(?<=^|\s)-+([\w-]*)(=\S*)?/g, (_, flag) => flag.split("-").map(required).join(" "))
    // It matches prefixes, so "pagination" finds "paginate" once the suffix is gone.
    .replace(/(?<=[a-z]{5})(ions?|ing)(?=\s|$)/gi, "");
});

const respond = postMessage.bind(self);

/** Returns whether a section is for pyetcd's developers, or about Raft although the query is not. */
function isOffTopic(section, query) {
  const page = section.location.split("#")[0];
  if (/raft(\/index)?\.html$/.test(page)) return !/\braft\b/.test(query);
  return page.startsWith("repository/") && !/^repository\/(index|SECURITY)\./.test(page);
}

/** Returns the priority of a section, which counts for more than any difference in score. */
function priority(section, query) {
  // The index splits names at their underscores.
  const isPhrase = /[ _]/.test(query);
  const isNamed = words(section.title) === query;
  const hasPhrase = (text) => isPhrase && ` ${words(text)}`.includes(` ${query}`);
  // Single words, such as "Snapshots" or the method `lock`, are headings on all kinds of pages.
  if (isOffTopic(section, query)) {
    const isPage = !section.location.includes("#");
    return isNamed && (isPhrase || isPage) ? 2 : 0;
  }
  if (section.location.startsWith("api/")) return isNamed && /[_A-Z]/.test(typed) ? 5 : 1;
  if (isNamed) return 5;
  if (hasPhrase(section.title)) return 4;
  return hasPhrase(section.text) ? 3 : 1;
}

// The theme shows only the best section of each page, so the order within a page matters too.
self.postMessage = (response) => {
  const pages = response.data?.items ?? [];
  const query = words(typed);
  for (const sections of pages) {
    // A score of 0 marks a page that is listed only because one of its sections matches.
    for (const section of sections.filter(({ score }) => score)) {
      section.score = priority(section, query) + section.score / (1 + section.score);
    }
    sections.sort((a, b) => b.score - a.score);
  }
  pages.sort((a, b) => b[0].score - a[0].score);
  respond(response);
};
