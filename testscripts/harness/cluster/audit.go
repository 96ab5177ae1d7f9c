package cluster

import (
	"encoding/json"
	"strings"
)

// AuditLine is one line of ramctrl events audit -o json.
type AuditLine struct {
	Node, Who, By, Client, Path string
	Status                      int
}

// Audited returns the audit entries for a token from the running nodes.
func (c *Cluster) Audited(who string) (lines []AuditLine) {
	c.t.Helper()
	for line := range strings.Lines(c.CtlOK("audit", "--limit", "1000", "-o", "json")) {
		var l AuditLine
		if err := json.Unmarshal([]byte(line), &l); err != nil {
			c.t.Fatalf("%s: %v", line, err)
		}
		if l.Who == who {
			lines = append(lines, l)
		}
	}
	return lines
}
