# Everyday paraphrases, and the terms that technical writing uses instead. Each key is a regular expression.
extends: substitution
message: "Use %s instead of '%s'."
level: error
ignorecase: true
swap:
  afterwards,? you can: "an ordinary introduction"
  at once: "immediately, simultaneously or at a time"
  beside: "alongside, next to or under load"
  cure[sd]?: "remedy or fix"
  ends? with \d+: "exits with code N"
  for ever: "permanently or indefinitely"
  for good: "permanently"
  (?:go|goes|going|went) on: "continue"
  heed(?:s|ed)?: "honour"
  judg(?:e|es|ed|ing): "check, evaluate or score"
  knows no: "doesn't have or doesn't support"
  lack(?:s|ed)?: "is missing or doesn't have"
  looks? at: "check"
  mend(?:s|ed)?: "fix or repair"
  (?:one|two|\d+) more nodes? may fail: "the cluster can tolerate N node failures"
  (?:process|program|command) ends: "exits"
  rush(?:es)?: "traffic spike or peak load"
  this (?:page|guide) is for: "an ordinary introduction"
  whoever: "anyone who, the caller that or the client that"
  name its nodes: "specify the nodes"
