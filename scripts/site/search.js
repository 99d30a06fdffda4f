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

// The theme shows only the best section of each page, so a heading that equals the query must win.
self.postMessage = (response) => {
  const pages = response.data?.items ?? [];
  const best = pages[0]?.[0].score;
  for (const sections of pages) {
    for (const section of sections) {
      if (words(section.title) === words(typed)) section.score += best;
    }
    sections.sort((a, b) => b.score - a.score);
  }
  pages.sort((a, b) => b[0].score - a[0].score);
  respond(response);
};
