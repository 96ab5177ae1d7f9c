package pg

import (
	"errors"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strconv"
	"strings"
)

// Conninfo holds the parameters of a libpq connection string by keyword, such as host, port, user and application_name.
// Multiple hosts and their ports are comma-separated. A nil Conninfo uses libpq's defaults.
//
// See https://www.postgresql.org/docs/current/libpq-connect.html.
type Conninfo map[string]string

// NodeConninfo returns the parameters with which one node of a cluster connects to the server of another.
func NodeConninfo(host string, port int, user string) Conninfo {
	return Conninfo{"host": host, "port": strconv.Itoa(port), "user": user}
}

// SetAddresses makes libpq try the given addresses in order instead of resolving the host, which must be a single one.
// The host name is still used to verify the server. Without addresses, nothing changes.
func (c Conninfo) SetAddresses(addrs []netip.Addr) {
	if len(addrs) == 0 {
		return
	}
	c["host"] = strings.Join(slices.Repeat([]string{c["host"]}, len(addrs)), ",") // libpq requires lists of equal length
	c["hostaddr"] = JoinAddresses(addrs)
}

// JoinAddresses returns IP addresses separated by commas.
func JoinAddresses(addrs []netip.Addr) string {
	texts := make([]string, len(addrs))
	for i, addr := range addrs {
		texts[i] = addr.String()
	}
	return strings.Join(texts, ",")
}

// VerifyServer requires the server to present a certificate that matches the host name and is signed by a CA in the
// given file (sslmode=verify-full). It disables GSSAPI encryption, which would otherwise replace TLS.
func (c Conninfo) VerifyServer(caFile string) {
	c["sslmode"], c["sslrootcert"], c["gssencmode"] = "verify-full", caFile, "disable"
}

// RequireAuth is the parameter that restricts the authentication methods that a server may request. libpq has supported
// it since version 16. With the method SCRAM, the server does not receive the password, and must prove that it has the
// password's verifier.
const (
	RequireAuth = "require_auth"
	SCRAM       = "scram-sha-256"
)

// RequireSCRAMVariable is the environment variable that sets RequireAuth to SCRAM. libpq before version 16 ignores it.
const RequireSCRAMVariable = "PGREQUIREAUTH=" + SCRAM

// conninfoOrder lists the keywords that are written first. The others follow in alphabetical order.
var conninfoOrder = []string{"host", "hostaddr", "port", "user", "dbname", "password", "passfile", "application_name"}

// keywords returns the keywords that are set, in the order in which they are written.
func (c Conninfo) keywords() []string {
	var keywords []string
	for _, keyword := range slices.Concat(conninfoOrder, slices.Sorted(maps.Keys(c))) {
		if _, set := c[keyword]; set && !slices.Contains(keywords, keyword) {
			keywords = append(keywords, keyword)
		}
	}
	return keywords
}

// String returns keyword=value pairs for libpq in a fixed order, quoted where necessary. The result includes the
// password.
func (c Conninfo) String() string {
	var pairs []string
	for _, keyword := range c.keywords() {
		pairs = append(pairs, keyword+"="+quoteConninfo(c[keyword]))
	}
	return strings.Join(pairs, " ")
}

// Redacted is like String, but replaces secrets with asterisks.
func (c Conninfo) Redacted() string {
	shown := Conninfo{}
	for keyword, value := range c {
		switch keyword {
		case "password", "sslpassword", "oauth_client_secret":
			value = "********"
		}
		shown[keyword] = value
	}
	return shown.String()
}

func quoteConninfo(value string) string {
	if value != "" && !strings.ContainsAny(value, `'\`+cSpace) {
		return value
	}
	return "'" + strings.NewReplacer(`\`, `\\`, `'`, `\'`).Replace(value) + "'"
}

// ParseConninfo parses keyword=value pairs as libpq does. If a keyword is repeated, the last one wins. URIs are not
// supported. It returns an error for malformed text; errors never contain values.
func ParseConninfo(text string) (Conninfo, error) {
	c := Conninfo{}
	for {
		text = strings.TrimLeft(text, cSpace)
		if text == "" {
			return c, nil
		}
		keyword, rest, found := strings.Cut(text, "=")
		keyword = strings.TrimRight(keyword, cSpace)
		if !found || keyword == "" || strings.ContainsAny(keyword, cSpace) {
			return nil, errors.New("connection string does not consist of keyword=value pairs")
		}
		value, rest, err := conninfoValue(strings.TrimLeft(rest, cSpace))
		if err != nil {
			return nil, fmt.Errorf("connection string: %s %w", keyword, err)
		}
		c[keyword], text = value, rest
	}
}

// conninfoValue reads a value, which ends at white space or at its closing quote. A character after a
// backslash stands for itself.
func conninfoValue(text string) (value, rest string, err error) {
	end := cSpace
	quoted := strings.HasPrefix(text, "'")
	if quoted {
		end, text = "'", text[1:]
	}
	var b strings.Builder
	for i := 0; i < len(text); i++ {
		switch {
		case strings.IndexByte(end, text[i]) >= 0:
			return b.String(), text[i+1:], nil
		case text[i] == '\\' && i+1 < len(text):
			i++
			b.WriteByte(text[i])
		case text[i] == '\\': // a backslash at the end of the text is ignored
		default:
			b.WriteByte(text[i])
		}
	}
	if quoted {
		return "", "", errors.New("has a quoted value without a closing quote")
	}
	return b.String(), "", nil
}

// URI returns a connection URI for libpq and drivers, for any number of hosts:
//
//	postgresql://ram@a:5432,b:5433/postgres?target_session_attrs=read-write
//
// Socket directories go in the query string, which every driver supports. The URI includes the password.
func (c Conninfo) URI() string {
	var uri strings.Builder
	uri.WriteString("postgresql://")
	notInQuery := []string{"user", "password", "dbname"}
	if user := c["user"]; user != "" {
		uri.WriteString(percentEncode(user, ""))
		if password := c["password"]; password != "" {
			uri.WriteString(":" + percentEncode(password, ""))
		}
		uri.WriteString("@")
	}
	if hosts, ok := c.authority(); ok {
		uri.WriteString(hosts)
		notInQuery = append(notInQuery, "host", "port")
	}
	uri.WriteString("/" + percentEncode(c["dbname"], ""))
	separator := "?"
	for _, keyword := range c.keywords() {
		// Without a user, the password was not written before the host, and so belongs in the query string.
		if slices.Contains(notInQuery, keyword) && (keyword != "password" || c["user"] != "") {
			continue
		}
		uri.WriteString(separator + percentEncode(keyword, "") + "=" + percentEncode(c[keyword], "/,:"))
		separator = "&"
	}
	return uri.String()
}

// authority returns the hosts and ports as the authority component of a URI. It returns false if a host is empty or is
// a socket directory, or if there are several ports but not one for each host.
func (c Conninfo) authority() (text string, ok bool) {
	hosts, ports := strings.Split(c["host"], ","), strings.Split(c["port"], ",")
	if len(ports) != 1 && len(ports) != len(hosts) {
		return "", false
	}
	for i, host := range hosts {
		if host == "" || strings.HasPrefix(host, "/") || strings.HasPrefix(host, "@") {
			return "", false
		}
		hosts[i] = percentEncode(host, "")
		if strings.Contains(host, ":") {
			hosts[i] = "[" + percentEncode(host, ":") + "]"
		}
		if port := ports[min(i, len(ports)-1)]; port != "" {
			hosts[i] += ":" + port
		}
	}
	return strings.Join(hosts, ","), true
}

// percentEncode encodes all bytes except letters, digits, - . _ ~ and the characters in the argument also. A space
// becomes %20, because libpq does not decode a plus sign as a space.
func percentEncode(text, also string) string {
	var b strings.Builder
	for _, c := range []byte(text) {
		if decimalDigit(c) || asciiLetter(c) || strings.IndexByte("-._~"+also, c) >= 0 {
			b.WriteByte(c)
		} else {
			fmt.Fprintf(&b, "%%%02X", c)
		}
	}
	return b.String()
}

// PassfileEntry is a line of a password file. An empty field other than Password matches everything. Host is the same
// as in the connection string, or localhost for the default socket directory.
//
// See https://www.postgresql.org/docs/current/libpq-pgpass.html.
type PassfileEntry struct {
	Host, Port, Database, User, Password string
}

// Line returns the entry as a newline-terminated line. It returns an error if a field contains a newline or NUL byte,
// which the format cannot escape. The error does not contain the field.
func (e PassfileEntry) Line() (string, error) {
	fields := []string{e.Host, e.Port, e.Database, e.User, e.Password}
	for i, field := range fields {
		if strings.ContainsAny(field, "\r\n\x00") {
			return "", errors.New("password file entry: a field contains a newline; choose another password or name")
		}
		fields[i] = strings.NewReplacer(`\`, `\\`, `:`, `\:`).Replace(field)
		switch {
		case i == len(fields)-1: // the password has no wildcard
		case field == "":
			fields[i] = "*"
		case field == "*", i == 0 && field[0] == '#': // unescaped, these would be read as a wildcard or a comment
			fields[i] = `\` + fields[i]
		}
	}
	return strings.Join(fields, ":") + "\n", nil
}
