package spec

import (
	"fmt"
	"maps"
	"net/netip"
	"path"
	"slices"
	"strings"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/hba"
)

// validateParameters checks the parameters of node, or of the postgres block if node is nil. If the PostgreSQL version
// is unsupported, it checks only the version-independent rules.
func (c *Cluster) validateParameters(p *problems, at string, parameters map[string]string, node *Node) {
	seen := make(map[string]string, len(parameters))
	for _, name := range slices.Sorted(maps.Keys(parameters)) {
		parameter := at + "." + name
		lower := strings.ToLower(name)
		if other, duplicate := seen[lower]; duplicate {
			p.errorf(parameter, "keep one of them", "%s and %s are the same parameter", name, other)
		}
		seen[lower] = name
		c.validateParameter(p, parameter, name, parameters[name], node)
	}
}

// validateParameter checks one parameter of node, or of the postgres block if node is nil. A parameter that ramd
// manages is accepted only if it repeats ramd's own value. archive_command is exempt: with an archive block, ramd runs
// that command itself.
func (c *Cluster) validateParameter(p *problems, at, name, value string, node *Node) {
	lower := strings.ToLower(name)
	if managed, ok := c.ManagedParameter(name); ok && lower != ArchiveCommand { // see ForwardsToCommand
		nodes := c.Nodes
		if node != nil {
			nodes = []Node{*node}
		}
		if !c.repeatsManaged(name, value, nodes) {
			p.errorf(at, managed.Hint, "%s cannot be set here: %s", name, managed.Reason)
		}
		return
	}
	if node != nil && SameOnAllNodes(lower) {
		p.errorf(at, "write it in postgres { parameters = { ... } }",
			"%s cannot differ between nodes: a standby stops if its value is smaller than the primary's", name)
	}
	if strings.ContainsAny(value, "\n\r\x00") {
		p.errorf(at, "write it on one line", "the value of %s has more than one line", name)
		return
	}
	if !c.versionUsable() {
		return
	}
	setting, known := pg.LookupSetting(name, c.Postgres.Version)
	if !known {
		c.unknownParameter(p, at, name)
		return
	}
	if err := setting.Check(value); err != nil {
		// The error has the form "problem; remedy", where the remedy is optional.
		summary, detail, found := strings.Cut(err.Error(), "; ")
		if !found {
			detail = fmt.Sprintf("write a value of type %s", setting.Type)
		}
		c.settingReporter(p)(at, detail, "%s", summary)
		return
	}
	validateAddresses(p, at, lower, value)
	c.validateSafety(p, at, lower, setting.Normalize(value))
	warnCodeExecution(p, at, lower, value)
	c.warnPgraft(p, at, lower, value)
}

// validateAddresses checks listen_addresses and unix_socket_directories. PostgreSQL skips a nonexistent address, and
// fails to start with a nonexistent directory.
func validateAddresses(p *problems, at, name, value string) {
	for _, item := range pg.SplitList(value) {
		isAddress := item == "*" || hostPattern.MatchString(item) || isIP(item)
		switch {
		case name == "listen_addresses" && !isAddress:
			p.errorf(at, `write comma-separated addresses, such as "localhost, 10.0.0.11", or "*" for all`,
				"%q is neither an address nor a host name", item)
		case name == "unix_socket_directories" && !path.IsAbs(item) && !strings.HasPrefix(item, "@"):
			p.errorf(at, `write an absolute path, such as "/var/run/postgresql"`, "the directory %q is not an absolute path", item)
		}
	}
}

func isIP(text string) bool {
	_, err := netip.ParseAddr(text)
	return err == nil
}

func (c *Cluster) unknownParameter(p *problems, at, name string) {
	detail := "remove it; parameters of extensions have a dot in their name, such as pg_stat_statements.max"
	if near := pg.NearestSetting(name, c.Postgres.Version); near != "" {
		detail = "write " + near
	} else if since := versionsOf(name); since != "" {
		detail = since
	}
	c.settingReporter(p)(at, detail, "PostgreSQL %d has no parameter %s", min(c.Postgres.Version, MaxVersion), name)
}

// settingReporter returns the function that reports a parameter rejected by the settings table: errorf, or warnf for a
// version newer than the table, which may accept the parameter.
func (c *Cluster) settingReporter(p *problems) func(at, detail, format string, args ...any) {
	if c.versionNew() {
		return p.warnf
	}
	return p.errorf
}

// NormalizeParameterNames renames parameters to PostgreSQL's canonical spelling, such as TimeZone for timezone. Unknown
// names are unchanged. The spec must be valid.
func (c *Cluster) NormalizeParameterNames() {
	spell := func(parameters map[string]string) {
		for name, value := range maps.Clone(parameters) {
			setting, known := pg.LookupSetting(name, c.Postgres.Version)
			if known && !setting.Custom && setting.Name != name {
				delete(parameters, name)
				parameters[setting.Name] = value
			}
		}
	}
	spell(c.Postgres.Parameters)
	for _, n := range c.Nodes {
		spell(n.Parameters)
	}
}

// versionsOf returns a hint for a parameter that exists only in other major versions, or an empty string.
func versionsOf(name string) string {
	var majors []string
	for major := MinVersion; major <= MaxVersion; major++ {
		if _, known := pg.LookupSetting(name, major); known {
			majors = append(majors, fmt.Sprint(major))
		}
	}
	if len(majors) == 0 {
		return ""
	}
	return "remove it; it exists only in PostgreSQL " + strings.Join(majors, ", ")
}

func validateHBA(p *problems, at string, lines []string, major int) {
	for i, line := range lines {
		linePath := indexPath(at, i)
		if err := hba.CheckLine(line, major); err != nil {
			// The error has the form "problem; remedy", where the remedy is optional.
			summary, detail, _ := strings.Cut(err.Error(), "; ")
			if detail == "" {
				detail = `write type, database, user, address and method, such as "host all all 10.0.0.0/8 scram-sha-256"`
			}
			p.errorf(linePath, detail, "%s", summary)
		} else if hba.TrustsNetwork(line, major) {
			p.warnf(linePath, `write scram-sha-256 instead of trust`,
				"this line lets clients on the network connect without a password")
		}
	}
}
