package hba

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"unicode"
	"unicode/utf8"
)

// PoolerLine is a line of pg_hba.conf in the subset that every supported PgBouncer evaluates as PostgreSQL does.
// PgBouncer skips a line that it cannot parse, even one that rejects clients.
//
// See "HBA file format" in https://www.pgbouncer.org/config.html.
type PoolerLine struct {
	// Type is host, hostssl or hostnossl. Databases and Roles are lists in the syntax of the file.
	Type, Databases, Roles string
	// Address is an IP address and its mask, or else SameHost or SameNet, which PgBouncer does not support.
	Address string
	// Method is MethodSCRAM or MethodReject.
	Method string
}

// Keywords for the addresses and the networks of the host that evaluates a line.
const (
	SameHost = "samehost"
	SameNet  = "samenet"
)

func (l PoolerLine) String() string {
	return strings.Join([]string{l.Type, l.Databases, l.Roles, l.Address, l.Method}, " ")
}

// At returns the line for another network. Bits of the address outside its mask are cleared.
func (l PoolerLine) At(network netip.Prefix) PoolerLine {
	l.Address = maskedAddress(network.Addr(), prefixMask(network.Bits(), network.Addr().BitLen()/8))
	return l
}

// AtAllAddresses returns the line for all IPv4 addresses and for all IPv6 addresses.
func (l PoolerLine) AtAllAddresses() []PoolerLine {
	return []PoolerLine{l.At(netip.PrefixFrom(netip.IPv4Unspecified(), 0)), l.At(netip.PrefixFrom(netip.IPv6Unspecified(), 0))}
}

// maskedAddress returns PoolerLine.Address. PgBouncer never matches an address that has bits outside its mask.
func maskedAddress(network netip.Addr, mask []byte) string {
	bytes := network.AsSlice()
	for i := range bytes {
		bytes[i] &= mask[i]
	}
	address, _ := netip.AddrFromSlice(bytes)
	maskAddress, _ := netip.AddrFromSlice(mask)
	return address.String() + " " + maskAddress.String()
}

// KnownRole is a role whose memberships are known.
type KnownRole struct {
	Name string
	// Groups has the role itself, and all roles of which it is directly or indirectly a member.
	Groups []string
}

// PoolerGap is a line of pg_hba.conf for which a pooler rejects clients that PostgreSQL may admit.
type PoolerGap struct {
	// Index is the position of the line, from zero.
	Index int
	// Feature is what the pooler does not support, such as "a host name". It has no text of the line.
	Feature string
	// Widened is set if the pooler also rejects clients that the line does not match.
	Widened bool
}

// PoolerLines translates the lines of pg_hba.conf for the network into lines for PgBouncer. The result admits no client
// that PostgreSQL would reject at the same address, and requires a password of all. Where it must reject further
// clients, the line is in gaps. known is called only if a line refers to memberships.
func PoolerLines(lines []string, major int, known func() []KnownRole) (translated []PoolerLine, gaps []PoolerGap) {
	var rules []hbaRule
	for i, line := range lines {
		rule, isPooled := pooledRule(line, major)
		if feature := rule.unsupportedByPooler(); feature != "" {
			gaps = append(gaps, PoolerGap{Index: i, Feature: feature, Widened: isPooled && rule.isWidened()})
		}
		if isPooled {
			rules = append(rules, rule)
		}
	}
	var roles []KnownRole
	if slices.ContainsFunc(rules, hbaRule.usesGroups) {
		// A control character could end the line.
		roles = slices.DeleteFunc(known(), func(r KnownRole) bool { return strings.ContainsFunc(r.Name, unicode.IsControl) })
	}
	rejectsGroup := func(r hbaRule) bool { return !r.admitsPassword() && slices.ContainsFunc(r.roles, hbaToken.isGroup) }
	if slices.ContainsFunc(rules, rejectsGroup) {
		// Such a line must reject every role that may be a member. The known roles therefore get their own lines first.
		for _, role := range roles {
			translated = append(translated, linesOfRole(rules, role)...)
		}
	}
	for _, rule := range rules {
		translated = append(translated, rule.poolerLines(rule.poolerRoles(roles))...)
	}
	return translated, gaps
}

// PooledNames returns the database and user fields of the lines through which PoolerLines may admit a client, each pair
// separated by a space, without duplicates.
func PooledNames(lines []string, major int) (names []string) {
	for _, line := range lines {
		rule, isPooled := pooledRule(line, major)
		if !isPooled || !rule.admitsPassword() {
			continue
		}
		if pair := rule.databases.text() + " " + rule.roles.text(); !slices.Contains(names, pair) {
			names = append(names, pair)
		}
	}
	return names
}

// pooledRule parses a line without its keyword replication, and reports whether it can match a client of a pooler. The
// rule is zero if the line matches no ordinary session over the network.
func pooledRule(line string, major int) (_ hbaRule, isPooled bool) {
	rule, err := parseLine(line, major)
	if err != nil {
		// Its meaning is unknown, so no client may pass it.
		all := hbaField{{text: "all"}}
		return hbaRule{kind: "host", databases: all, roles: all, host: all[0], method: MethodReject}, true
	}
	rule.databases = slices.DeleteFunc(rule.databases, func(t hbaToken) bool { return t.isKeyword("replication") })
	if rule.kind == "local" || len(rule.databases) == 0 {
		return hbaRule{}, false
	}
	// PgBouncer has no GSS encryption.
	return rule, rule.kind != "hostgssenc"
}

// admitsPassword reports whether the password that PostgreSQL stores is enough to pass the rule.
func (r hbaRule) admitsPassword() bool {
	return slices.Contains([]string{MethodSCRAM, "md5", "password", MethodTrust}, r.method) && len(r.options) == 0
}

func (t hbaToken) isGroup() bool { return !t.quoted && strings.HasPrefix(t.text, "+") }

func (t hbaToken) isSameRole() bool { return t.isKeyword("samerole") || t.isKeyword("samegroup") }

func (r hbaRule) isRegexp(t hbaToken) bool {
	return r.major >= hbaRegexpMajor && strings.HasPrefix(t.text, "/")
}

func (r hbaRule) usesGroups() bool { return slices.ContainsFunc(r.roles, hbaToken.isGroup) }

func (r hbaRule) hasHostName() bool {
	isKeyword := slices.ContainsFunc([]string{"all", SameHost, SameNet}, r.host.isKeyword)
	return !isKeyword && !r.network.IsValid()
}

// unsupportedSelector returns PoolerGap.Feature for the fields that select the clients of a rule, or "".
func (r hbaRule) unsupportedSelector() string {
	switch {
	case r.hasHostName():
		return "a host name"
	case slices.ContainsFunc(slices.Concat(r.databases, r.roles), r.isRegexp):
		return "a regular expression"
	case slices.ContainsFunc(r.databases, hbaToken.isSameRole):
		return "samerole"
	case r.usesGroups():
		return "a group whose members the spec does not declare"
	}
	return ""
}

// unsupportedByPooler returns PoolerGap.Feature for a result of pooledRule, or "".
func (r hbaRule) unsupportedByPooler() string {
	switch {
	case r.kind == "", r.kind == "hostgssenc" && r.method == MethodReject:
		return ""
	case r.kind == "hostgssenc":
		return "GSS encryption"
	case r.unsupportedSelector() != "":
		return r.unsupportedSelector()
	case !r.admitsPassword() && r.method != MethodReject:
		return "authentication other than by password alone"
	}
	return ""
}

// isWidened reports whether the translation of a rule rejects clients that the rule does not match.
func (r hbaRule) isWidened() bool { return !r.admitsPassword() && r.unsupportedSelector() != "" }

// linesOfRole returns lines that decide every login of one role.
func linesOfRole(rules []hbaRule, role KnownRole) (lines []PoolerLine) {
	name := []string{quoteHBA(role.Name)}
	for _, rule := range rules {
		match := matchesNever
		for _, item := range rule.roles {
			match = max(match, rule.matchRole(item, Client{Role: role.Name}, role.Groups))
		}
		if match == matchesNever {
			continue
		}
		if match == matchesMaybe && rule.admitsPassword() {
			continue // the pooler must not admit a role that the server might reject
		}
		lines = append(lines, rule.poolerLines(name)...)
	}
	return append(lines, PoolerLine{Type: "host", Databases: "all", Roles: name[0], Method: MethodReject}.AtAllAddresses()...)
}

// poolerRoles returns the items of the user field. Like poolerDatabases, it omits an unsupported item of a rule that
// admits clients, and replaces that of any other rule with "all".
func (r hbaRule) poolerRoles(known []KnownRole) (items []string) {
	for _, item := range r.roles {
		isSupported := !item.isGroup() && !r.isRegexp(item)
		switch {
		case item.isKeyword("all"), !isSupported && !r.admitsPassword():
			return []string{"all"}
		case isSupported:
			items = append(items, quoteHBA(item.text))
		case item.isGroup():
			for _, role := range known {
				if slices.Contains(role.Groups, item.text[1:]) {
					items = append(items, quoteHBA(role.Name))
				}
			}
		}
	}
	return items
}

func (r hbaRule) poolerDatabases() (items []string) {
	for _, item := range r.databases {
		isSupported := !item.isSameRole() && !r.isRegexp(item)
		switch {
		case item.isKeyword("all"), !isSupported && !r.admitsPassword():
			return []string{"all"}
		case item.isKeyword("sameuser"), item.isSameRole(): // a role is a member of itself
			items = append(items, "sameuser")
		case isSupported:
			items = append(items, quoteHBA(item.text))
		}
	}
	return items
}

// poolerLines translates a rule, with the given items as its user field.
func (r hbaRule) poolerLines(roles []string) []PoolerLine {
	line := PoolerLine{
		Type: r.kind, Databases: strings.Join(r.poolerDatabases(), ","), Roles: strings.Join(roles, ","),
		Address: r.host.text, Method: MethodReject,
	}
	if r.kind == "hostnogssenc" {
		line.Type = "host"
	}
	if r.admitsPassword() {
		line.Method = MethodSCRAM
	}
	switch {
	case line.Databases == "", line.Roles == "", r.hasHostName() && r.admitsPassword():
		return nil
	case r.hasHostName(), r.host.isKeyword("all"):
		return line.AtAllAddresses()
	case r.network.IsValid():
		line.Address = maskedAddress(r.network, r.mask)
	}
	return []PoolerLine{line}
}

func quoteHBA(name string) string { return `"` + strings.ReplaceAll(name, `"`, `""`) + `"` }

// text returns the field in the syntax of pg_hba.conf.
func (f hbaField) text() string {
	items := make([]string, len(f))
	for i, t := range f {
		switch {
		case t.quoted:
			items[i] = quoteHBA(t.text)
		case strings.ContainsAny(t.text, " \t\r#,\""):
			// The first character stays outside the quotes, because a quoted + is part of the name.
			first, size := utf8.DecodeRuneInString(t.text)
			items[i] = fmt.Sprintf("%c%s", first, quoteHBA(t.text[size:]))
		default:
			items[i] = t.text
		}
	}
	return strings.Join(items, ",")
}
