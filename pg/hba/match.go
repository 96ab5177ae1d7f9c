package hba

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"github.com/ramhq/ram/pg"
)

// Client has the properties of a connection by which pg_hba.conf selects a line.
type Client struct {
	Role string `json:"role"`
	// Database is empty for physical replication.
	Database string `json:"database,omitempty"`
	// Address is the client's IP address, or empty for a Unix socket. Any other text stands for an unknown IP address.
	Address    string        `json:"address,omitempty"`
	Encryption pg.Encryption `json:"encryption,omitempty"`
	// Replication is set for a physical or logical replication connection.
	Replication bool `json:"replication,omitempty"`
}

// Authentication methods. MethodTrust and MethodReject do not depend on the client's credentials.
const (
	MethodTrust  = "trust"
	MethodReject = "reject"
	MethodSCRAM  = pg.SCRAM
)

// File is a parsed pg_hba.conf. The zero value has no lines.
type File struct {
	rules []hbaRule
	// lines has the text of each rule.
	lines []string
}

// Parse parses the lines of pg_hba.conf for a major version. A line that CheckLine rejects, such as an include
// directive, may match any client, with an unknown method.
func Parse(lines []string, major int) File {
	var file File
	for _, line := range lines {
		rule, err := parseLine(line, major)
		switch {
		case err != nil:
			rule = hbaRule{unparsed: line}
		case rule.kind == "": // the line is blank or a comment
			continue
		}
		file.rules = append(file.rules, rule)
		file.lines = append(file.lines, line)
	}
	return file
}

// Match is a line of pg_hba.conf that matches a client, or may match it. Its texts may contain secrets.
type Match struct {
	// Condition identifies what else must be true for the line to match. It is empty if the line certainly matches.
	// For one client, equal conditions are either both true or both false.
	Condition string
	// Method is the authentication method, or empty if it is unknown.
	Method  string
	Options map[string]string
}

// Match returns the lines that the server may choose for a client, in order. The server chooses the first one whose
// Condition is true. Only the last one has no Condition; it has MethodReject if no line certainly matches.
//
// groups has the client's role and all roles of which it is directly or indirectly a member, or is nil if those are
// unknown. Host names, samehost, samenet and regular expressions are never evaluated, because they depend on the
// server's resolver, its network interfaces and its dialect of regular expressions.
//
// See https://www.postgresql.org/docs/current/auth-pg-hba-conf.html.
func (h File) Match(c Client, groups []string) []Match {
	var matches []Match
	for _, rule := range h.rules {
		condition, possible := rule.match(c, groups)
		if !possible {
			continue
		}
		matches = append(matches, Match{Condition: condition, Method: rule.method, Options: rule.options})
		if condition == "" {
			return matches
		}
	}
	return append(matches, Match{Method: MethodReject})
}

// MayAdmit reports whether a line may let a role authenticate, from some address and for some database. groups is as for
// Match. MayAdmit disregards earlier lines that reject the role.
func (h File) MayAdmit(role string, groups []string) bool {
	for _, rule := range h.rules {
		if rule.unparsed != "" {
			return true // an unparsed line may match any client
		}
		namesRole := func(item hbaToken) bool { return rule.matchRole(item, Client{Role: role}, groups) != matchesNever }
		if rule.method != MethodReject && slices.ContainsFunc(rule.roles, namesRole) {
			return true
		}
	}
	return false
}

// fieldMatch is the result of comparing a client with a field of a line, or with one of its items.
type fieldMatch int

const (
	matchesNever fieldMatch = iota
	matchesMaybe
	matchesAlways
)

func matchesIf(condition bool) fieldMatch {
	if condition {
		return matchesAlways
	}
	return matchesNever
}

// match reports whether the rule can match a client, and returns Match.Condition.
func (r hbaRule) match(c Client, groups []string) (condition string, possible bool) {
	if r.unparsed != "" {
		return r.unparsed, true
	}
	if !r.matchesTransport(c) {
		return "", false
	}
	// A list matches as well as its best item, and the line as well as its worst field.
	database, role := matchesNever, matchesNever
	for _, item := range r.databases {
		database = max(database, r.matchDatabase(item, c, groups))
	}
	for _, item := range r.roles {
		role = max(role, r.matchRole(item, c, groups))
	}
	address := r.matchAddress(c)
	if min(database, role, address) == matchesNever {
		return "", false
	}
	if database == matchesMaybe {
		condition += fmt.Sprintln("database", r.databases)
	}
	if role == matchesMaybe {
		condition += fmt.Sprintln("role", r.roles)
	}
	if address == matchesMaybe {
		condition += fmt.Sprintln("address", r.host, r.network, r.mask)
	}
	return condition, true
}

func (r hbaRule) matchesTransport(c Client) bool {
	if c.Address == "" {
		return r.kind == "local"
	}
	switch r.kind {
	case "hostssl":
		return c.Encryption == pg.EncryptionTLS
	case "hostnossl":
		return c.Encryption != pg.EncryptionTLS
	case "hostgssenc":
		return c.Encryption == pg.EncryptionGSS
	case "hostnogssenc":
		return c.Encryption != pg.EncryptionGSS
	}
	return r.kind == "host"
}

func (t hbaToken) isKeyword(word string) bool { return !t.quoted && t.text == word }

func (r hbaRule) matchDatabase(item hbaToken, c Client, groups []string) fieldMatch {
	// Physical replication matches only this keyword, and not "all". Logical replication is an ordinary connection.
	isPhysical := c.Replication && c.Database == ""
	switch {
	case isPhysical, item.isKeyword("replication"):
		return matchesIf(isPhysical && item.isKeyword("replication"))
	case item.isKeyword("sameuser"):
		return matchesIf(c.Database == c.Role)
	case item.isKeyword("samerole"), item.isKeyword("samegroup"):
		return matchGroup(c.Database, c, groups)
	}
	return r.matchName(item, c.Database)
}

func (r hbaRule) matchRole(item hbaToken, c Client, groups []string) fieldMatch {
	if group, isGroup := strings.CutPrefix(item.text, "+"); isGroup && !item.quoted {
		return matchGroup(group, c, groups)
	}
	return r.matchName(item, c.Role)
}

// matchGroup tests a membership. Unlike in SQL, a superuser is a member only of the roles that were granted to it.
func matchGroup(group string, c Client, groups []string) fieldMatch {
	if groups == nil && group != c.Role {
		return matchesMaybe
	}
	return matchesIf(group == c.Role || slices.Contains(groups, group))
}

// hbaRegexpMajor is the first major version in which a name that begins with a slash is a regular expression.
const hbaRegexpMajor = 16

func (r hbaRule) matchName(item hbaToken, name string) fieldMatch {
	if r.major >= hbaRegexpMajor && strings.HasPrefix(item.text, "/") {
		return matchesMaybe
	}
	return matchesIf(item.isKeyword("all") || item.text == name)
}

func (r hbaRule) matchAddress(c Client) fieldMatch {
	if r.kind == "local" || r.host.isKeyword("all") {
		return matchesAlways
	}
	client, err := netip.ParseAddr(c.Address)
	// The client's address is unknown, or the rule has a host name, samehost or samenet, which are not evaluated.
	if err != nil || !r.network.IsValid() {
		return matchesMaybe
	}
	if client.Is4() != r.network.Is4() {
		return matchesNever
	}
	// A mask need not be contiguous, and the network may have bits outside it.
	have, want := client.AsSlice(), r.network.AsSlice()
	for i, bits := range r.mask {
		if have[i]&bits != want[i]&bits {
			return matchesNever
		}
	}
	return matchesAlways
}

// prefixMask returns the mask of the given prefix length, for an address of size bytes.
func prefixMask(length, size int) []byte {
	mask := make([]byte, size)
	for bit := range length {
		mask[bit/8] |= 0x80 >> (bit % 8)
	}
	return mask
}
