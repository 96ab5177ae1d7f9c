package pooling

import (
	"cmp"
	"slices"
	"strings"
)

// ClientTLS restricts the TLS connections of clients. Its fields have PgBouncer's syntax, and are empty for its default.
type ClientTLS struct {
	Protocols string `json:"protocols,omitempty"`
	// Ciphers applies up to TLS 1.2. TLS13Ciphers needs PgBouncer 1.25.
	Ciphers      string `json:"ciphers,omitempty"`
	TLS13Ciphers string `json:"tls13_ciphers,omitempty"`
	Curve        string `json:"curve,omitempty"`
}

// NewClientTLS returns the restrictions in a server's settings, whose names are in lower case. PostgreSQL cannot enforce
// them for pooled clients, because it sees only the pooler's connection.
//
// See https://www.postgresql.org/docs/current/runtime-config-connection.html#RUNTIME-CONFIG-CONNECTION-SSL.
func NewClientTLS(settings map[string]string) ClientTLS {
	// OpenSSL also accepts spaces between ciphers. A line break would end the value in PgBouncer's file.
	list := func(name string) string { return strings.Join(strings.Fields(settings[name]), ":") }
	return ClientTLS{
		Protocols:    protocolsBetween(settings["ssl_min_protocol_version"], settings["ssl_max_protocol_version"]),
		Ciphers:      list("ssl_ciphers"),
		TLS13Ciphers: list("ssl_tls13_ciphers"),
		Curve:        firstCurve(cmp.Or(list("ssl_groups"), list("ssl_ecdh_curve"))),
	}
}

// protocolsBetween lists the versions of TLS within PostgreSQL's bounds, which are empty for their defaults.
func protocolsBetween(oldest, newest string) string {
	if oldest == "" && newest == "" {
		return ""
	}
	protocols := []string{"tlsv1.0", "tlsv1.1", "tlsv1.2", "tlsv1.3"}
	positions := map[string]int{"tlsv1": 0, "tlsv1.1": 1, "tlsv1.2": 2, "tlsv1.3": 3}
	first := positions[strings.ToLower(cmp.Or(oldest, "TLSv1.2"))]
	last := positions[strings.ToLower(cmp.Or(newest, "TLSv1.3"))]
	// If the bounds contradict each other, the minimum applies.
	return strings.Join(protocols[first:max(first, last)+1], ",")
}

// firstCurve returns the first of a list of groups that PgBouncer supports, or "". It accepts only one, and does not
// start with a group such as X25519.
func firstCurve(groups string) string {
	curves := [][]string{{"prime256v1", "secp256r1", "p-256"}, {"secp384r1", "p-384"}, {"secp521r1", "p-521"}}
	for group := range strings.SplitSeq(strings.ToLower(groups), ":") {
		for _, names := range curves {
			if slices.Contains(names, group) {
				return names[0]
			}
		}
	}
	return ""
}

// write passes the settings that a version of PgBouncer has to set.
func (t ClientTLS) write(set func(name string, value any), v Version) {
	if t.Protocols != "" {
		set("client_tls_protocols", t.Protocols)
	}
	if t.Ciphers != "" {
		set("client_tls_ciphers", t.Ciphers)
	}
	if t.Curve != "" {
		set("client_tls_ecdhcurve", t.Curve)
	}
	if v.AtLeast(1, 25) {
		// This setting has no default to which a reload could return, so it is written even if it is empty.
		set("client_tls13_ciphers", t.TLS13Ciphers)
	}
}
