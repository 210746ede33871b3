#!/usr/bin/env bash
# Draws the output of `jangbu demo` as a terminal, for the README:
#
#   jangbu demo 2>&1 | docs/failover.sh > docs/failover.svg
#
# The picture has its own background, so it is legible on light and dark pages.
set -euo pipefail

{ echo '$ jangbu demo'; cat; } | sed 's/&/\&amp;/g; s/</\&lt;/g' | awk '
    {
        colour = /SIGKILL/ ? "#ffa198" : /^\$|^all checks passed/ ? "#7ee787" : /^CHECKED/ ? "#9198a1" : ""
        sub(/ ok$/, " <tspan fill=\"#7ee787\">ok</tspan>")
        fill = colour ? " fill=\"" colour "\"" : ""
        if (NF) rows = rows "<text xml:space=\"preserve\" x=\"18\" y=\"" (10 + 19 * NR) "\"" fill ">" $0 "</text>\n"
    }
    END {
        printf "<svg xmlns=\"http://www.w3.org/2000/svg\" width=\"740\" viewBox=\"0 0 740 %d\"", 28 + 19 * NR
        print " font-family=\"Menlo,Consolas,monospace\" font-size=\"14\" fill=\"#e6edf3\">"
        print "<rect width=\"100%\" height=\"100%\" rx=\"8\" fill=\"#1c2128\"/>"
        print rows "</svg>"
    }'
