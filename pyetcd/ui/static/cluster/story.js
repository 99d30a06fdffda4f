// Turns the steps of an election into sentences.

// Groups steps into chapters {at, member, kind, answers, text}. `name` returns a member's name, and `voters` is
// the number of voting members. pyetcd/ui/live.py describes the steps.
export function chapters(steps, name, voters) {
  const told = [];
  let votes = 1; // A candidate votes for itself.
  for (const step of steps) {
    const { at, member, role, term, voter, granted, isPreVote } = step;
    const who = name(member);
    const add = (kind, text) => told.push({ at, member, kind, answers: [], text });
    if (role === "pre_candidate") {
      add("ask", `${who} hears no leader. It asks the others: would you vote for me?`);
    } else if (role === "candidate") {
      votes = 1;
      add("campaign", `${who} begins term ${term}, and asks for votes.`);
    } else if (role === "leader") {
      add("win", `${who} has ${votes} of ${voters} votes, so it leads term ${term}.`);
    } else if (voter) {
      const kind = isPreVote ? "promises" : "votes";
      if (told.at(-1)?.kind !== kind || told.at(-1).member !== member) add(kind, "");
      const chapter = told.at(-1);
      chapter.answers.push(step);
      chapter.text = `${chapter.text} ${name(voter)} ${describe(step, who)}.`.trim();
      if (granted && !isPreVote) votes += 1;
    }
  }
  return told;
}

function describe({ isPreVote, granted }, candidate) {
  if (isPreVote) return granted ? "would" : "would not";
  return granted ? `votes for ${candidate}` : `does not vote for ${candidate}`;
}
