package hba

import (
	"maps"
	"slices"
	"strings"
)

// Preserves reports whether every client that can log in with the rules of before can log in the same way with h. It
// compares single rules, and does not resolve names or memberships. It may therefore return false for a harmless
// change, such as splitting a network, but never true for a harmful one.
func (h File) Preserves(before File) bool { return len(before.Beyond(h)) == 0 }

// Beyond returns the lines of h by which a client may log in that cannot log in the same way with other. As in
// Preserves, it may return a line that admits no further client, but omits none that does.
func (h File) Beyond(other File) (lines []string) {
	for i, rule := range h.rules {
		earlier := h.rules[:i]
		isUsed := !slices.ContainsFunc(earlier, func(e hbaRule) bool { return e.covers(rule) })
		if isUsed && rule.method != MethodReject && !other.admitsClientsOf(rule, earlier) {
			lines = append(lines, h.lines[i])
		}
	}
	return lines
}

// admitsClientsOf reports whether h admits the clients that match a rule and none of the rules earlier.
func (h File) admitsClientsOf(rule hbaRule, earlier []hbaRule) bool {
	for _, next := range h.rules {
		// An earlier rule has already taken all clients of next.
		isIrrelevant := slices.ContainsFunc(earlier, func(e hbaRule) bool { return e.covers(next) })
		switch {
		case isIrrelevant, !next.overlaps(rule):
		case !next.acceptsCredentialsOf(rule):
			// Some of the clients may reach this rule first, and fail its authentication.
			return false
		case next.covers(rule):
			return true
		}
	}
	return false
}

// acceptsCredentialsOf reports whether a client that passes the authentication of other passes that of r.
func (r hbaRule) acceptsCredentialsOf(other hbaRule) bool {
	if r.unparsed != "" || other.unparsed != "" {
		return r.unparsed == other.unparsed
	}
	if r.method == MethodTrust && len(r.options) == 0 {
		return true
	}
	if !maps.Equal(r.options, other.options) {
		return false
	}
	if r.method == "md5" && other.method == MethodSCRAM {
		return true // the method md5 uses SCRAM for a role that has a SCRAM verifier
	}
	return r.method == other.method
}

// covers reports whether r certainly matches every client that other matches.
func (r hbaRule) covers(other hbaRule) bool {
	if r.unparsed != "" || other.unparsed != "" {
		return r.unparsed == other.unparsed
	}
	// The connection type host matches every TCP connection, with or without encryption.
	coversTCP := r.kind == "host" && other.kind != "local"
	coversKind := r.kind == other.kind || coversTCP
	coversNames := r.databases.covers(other.databases) && r.roles.covers(other.roles)
	return coversKind && coversNames && r.coversAddress(other)
}

func (f hbaField) covers(other hbaField) bool {
	hasAll := slices.ContainsFunc(f, func(t hbaToken) bool { return t.isKeyword("all") })
	for _, item := range other {
		if slices.Contains(f, item) {
			continue
		}
		// The keyword all covers every other item, except that it does not match physical replication.
		if !hasAll || item.isKeyword("replication") {
			return false
		}
	}
	return true
}

func (r hbaRule) coversAddress(other hbaRule) bool {
	if !r.network.IsValid() || !other.network.IsValid() {
		return r.host == other.host || r.host.isKeyword("all")
	}
	if !r.sharesAddress(other) {
		return false
	}
	// The network of r contains the other if its mask has no bit that the other mask lacks.
	for i, bits := range r.mask {
		if bits&^other.mask[i] != 0 {
			return false
		}
	}
	return true
}

// sharesAddress reports whether the networks of two rules have an address in common. Both must have a network.
func (r hbaRule) sharesAddress(other hbaRule) bool {
	if r.network.Is4() != other.network.Is4() {
		return false
	}
	own, others := r.network.AsSlice(), other.network.AsSlice()
	for i := range own {
		if (own[i]^others[i])&r.mask[i]&other.mask[i] != 0 {
			return false
		}
	}
	return true
}

// overlaps reports whether a client may match both rules.
func (r hbaRule) overlaps(other hbaRule) bool {
	switch {
	case r.unparsed != "" || other.unparsed != "":
		return true
	case (r.kind == "local") != (other.kind == "local"):
		return false
	case r.network.IsValid() && other.network.IsValid() && !r.sharesAddress(other):
		return false
	}
	return r.databases.overlaps(other.databases) && r.roles.overlaps(other.roles)
}

func (f hbaField) overlaps(other hbaField) bool {
	if slices.ContainsFunc(f, hbaToken.isPattern) || slices.ContainsFunc(other, hbaToken.isPattern) {
		return true
	}
	return slices.ContainsFunc(f, func(t hbaToken) bool {
		return slices.ContainsFunc(other, func(o hbaToken) bool { return o.text == t.text })
	})
}

// isPattern reports whether an item of the database or role field may match other names than its own.
func (t hbaToken) isPattern() bool {
	isKeyword := slices.Contains([]string{"all", "sameuser", "samerole", "samegroup"}, t.text)
	return isKeyword || strings.HasPrefix(t.text, "+") || strings.HasPrefix(t.text, "/")
}
