package hba

import (
	"errors"
	"fmt"
	"net/netip"
	"regexp"
	"slices"
	"strconv"
	"strings"
)

// CheckLine returns an error if the given major version of PostgreSQL would reject a line of pg_hba.conf. Blank lines
// and comments are valid. Only the authentication method is checked against that version; the rest of a line is valid
// if any version from 13 to 19 accepts it. The server's own check (pg_hba_file_rules) is authoritative; this function
// cannot detect, for instance, whether the server was built with GSSAPI or LDAP.
//
// CheckLine rejects some constructs that PostgreSQL accepts. Include directives and lists in other files (@file) refer
// to files outside the spec. Unterminated quotes, abbreviated IP addresses (10/8, but not 0/0) and host names with
// unusual characters are probably mistakes.
//
// Errors do not contain the values of options, which may be secret.
//
// See https://www.postgresql.org/docs/current/auth-pg-hba-conf.html.
func CheckLine(line string, major int) error {
	_, err := parseLine(line, major)
	return err
}

// TrustsNetwork reports whether a line that CheckLine accepts lets clients from other hosts connect without
// authentication.
func TrustsNetwork(line string, major int) bool {
	rule, err := parseLine(line, major)
	return err == nil && rule.method == "trust" && rule.otherHosts
}

// AdmitsClearText reports whether a line that CheckLine accepts lets clients from other hosts connect without encryption.
func AdmitsClearText(line string, major int) bool {
	rule, err := parseLine(line, major)
	if err != nil || rule.method == "reject" {
		return false
	}
	encrypted := rule.kind == "hostssl" || rule.kind == "hostgssenc"
	return rule.otherHosts && !encrypted
}

// RejectsEverywhere reports whether a line that CheckLine accepts has the method reject, and is not limited to some
// addresses.
func RejectsEverywhere(line string, major int) bool {
	rule, err := parseLine(line, major)
	if err != nil || rule.method != MethodReject {
		return false
	}
	if rule.network.IsValid() {
		return slices.Max(rule.mask) == 0
	}
	return rule.kind == "local" || rule.host.isKeyword("all")
}

// PasswordRule is a line of pg_hba.conf with the method scram-sha-256 and no options.
type PasswordRule struct {
	// Databases and Roles are nil if the field has a keyword, a group or a regular expression.
	Databases, Roles []string
	// Address is the address field, followed by a space and the mask if that is a separate field. It is empty for a
	// Unix socket.
	Address string
	// Worldwide is set for the address all, and for a network with a prefix of fewer than 8 bits, or fewer than 32
	// for public IPv6 addresses, which is more than a provider usually has.
	Worldwide bool
}

// ParsePasswordRule returns false if a line is not a PasswordRule.
func ParsePasswordRule(line string, major int) (PasswordRule, bool) {
	rule, err := parseLine(line, major)
	if err != nil || rule.method != MethodSCRAM || len(rule.options) > 0 {
		return PasswordRule{}, false
	}
	prefixBytes := 1
	if rule.network.Is6() && !rule.network.IsPrivate() {
		prefixBytes = 4
	}
	hasShortPrefix := rule.network.IsValid() && rule.mask[prefixBytes-1] != 0xff
	worldwide := rule.host.isKeyword("all") || hasShortPrefix
	address := rule.host.text
	if mask, hasMask := netip.AddrFromSlice(rule.mask); hasMask && !strings.Contains(address, "/") {
		address += " " + mask.String()
	}
	return PasswordRule{
		Databases: rule.databases.names(), Roles: rule.roles.names(), Address: address, Worldwide: worldwide,
	}, true
}

// names returns the items of a field, or nil if one of them is not a plain name.
func (f hbaField) names() (names []string) {
	for _, item := range f {
		if item.isPattern() || item.isKeyword("replication") {
			return nil
		}
		names = append(names, item.text)
	}
	return names
}

// parseLine parses and checks a line. It returns the zero rule for a blank line or a comment. The checks run in the
// order of the fields; the last two read the options that follow the method.
func parseLine(line string, major int) (hbaRule, error) {
	fields, err := splitFields(line)
	if err != nil || len(fields) == 0 {
		return hbaRule{}, err
	}
	rule := hbaRule{fields: fields, major: major}
	for _, check := range []func() error{
		rule.checkType, rule.checkLists, rule.checkAddress, rule.checkMethod, rule.checkOptions, rule.checkOptionCombination,
	} {
		if err := check(); err != nil {
			return rule, err
		}
	}
	return rule, nil
}

// hbaToken is one item of a list, without its quotes.
type hbaToken struct {
	text   string
	quoted bool // a token that begins with a quote is not a keyword
}

// hbaField is a list of tokens joined by commas.
type hbaField []hbaToken

// splitFields splits a line at white space. A comma joins the tokens on both sides, even with white space between them.
func splitFields(line string) ([]hbaField, error) {
	if strings.ContainsAny(line, "\n\x00") {
		return nil, errors.New("an hba entry must be one line; write each line as a separate entry")
	}
	if strings.HasSuffix(line, `\`) {
		return nil, errors.New("an hba entry cannot be continued on the next line; remove the backslash at the end")
	}
	var fields []hbaField
	joined := false
	for {
		line = strings.TrimLeft(line, " \t\r,")
		if line == "" || line[0] == '#' {
			return fields, nil
		}
		token, rest, comma, err := nextToken(line)
		if err != nil {
			return nil, err
		}
		if joined {
			last := len(fields) - 1
			fields[last] = append(fields[last], token)
		} else {
			fields = append(fields, hbaField{token})
		}
		line, joined = rest, comma
	}
}

// WithoutComment returns a line of pg_hba.conf or pg_ident.conf without its trailing comment. A # inside quotes does
// not start a comment.
func WithoutComment(line string) string {
	quoted := false
	for i := range len(line) {
		switch {
		case line[i] == '"':
			quoted = !quoted
		case line[i] == '#' && !quoted:
			return line[:i]
		}
	}
	return line
}

// nextToken reads a token, which ends at unquoted white space, a comma or a comment. Inside quotes, a doubled quote
// stands for a literal one. The result comma reports whether a comma ends the token, so that the next one belongs to
// the same list.
func nextToken(line string) (token hbaToken, rest string, comma bool, err error) {
	var text strings.Builder
	quoting, wasQuote := false, false
	i := 0
	for ; i < len(line); i++ {
		c := line[i]
		if !quoting && strings.IndexByte(" \t\r#,", c) >= 0 {
			break
		}
		if c != '"' || wasQuote {
			text.WriteByte(c)
		}
		// wasQuote is set after a closing quote. If another quote follows at once, that one is written.
		wasQuote = quoting && c == '"' && !wasQuote
		if c == '"' {
			quoting = !quoting
			token.quoted = token.quoted || i == 0
		}
	}
	if quoting {
		return token, "", false, errors.New("a quoted name has no closing quote; add the double quote")
	}
	token.text = text.String()
	if strings.HasPrefix(token.text, "@") && !token.quoted {
		return token, "", false, errors.New("lists in other files (@file) are not supported; " +
			"write the names in the line, or quote a name that begins with @")
	}
	if i < len(line) && line[i] == ',' {
		return token, line[i+1:], true, nil
	}
	return token, line[i:], false, nil
}

// hbaRule is a line that is being checked. Each check removes the fields that it has read from the front.
type hbaRule struct {
	major   int
	fields  []hbaField
	kind    string // local, host, hostssl, ...
	method  string
	options map[string]string
	// otherHosts is set if the rule matches clients from other hosts.
	otherHosts bool

	databases, roles hbaField
	// host is the address field. If that is a network, network is its address, and mask has the same length. For a
	// keyword or a host name, network is not valid.
	host    hbaToken
	network netip.Addr
	mask    []byte
	// unparsed is the text of a line that Parse could not parse. The other fields are zero then. Such a rule may match
	// any client, and equals only the same text.
	unparsed string
}

// next consumes the next field and returns its token. It returns an error if the field is missing or is a list.
func (r *hbaRule) next(what string) (hbaToken, error) {
	if len(r.fields) == 0 {
		return hbaToken{}, fmt.Errorf("the line ends before its %s; %s", what, r.form())
	}
	field := r.fields[0]
	r.fields = r.fields[1:]
	if len(field) > 1 {
		return hbaToken{}, fmt.Errorf("a line can have only one %s; write an entry for each", what)
	}
	return field[0], nil
}

func (r *hbaRule) form() string {
	if r.kind == "local" {
		return "write: local DATABASE USER METHOD [OPTIONS]"
	}
	return "write: host DATABASE USER ADDRESS METHOD [OPTIONS]"
}

var hbaKinds = []string{"local", "host", "hostssl", "hostnossl", "hostgssenc", "hostnogssenc"}

// hbaMethods lists the authentication methods that exist on Linux.
var hbaMethods = []string{
	"trust", "reject", "scram-sha-256", "md5", "password", "peer", "ident", "cert", "gss", "ldap", "radius", "pam", "oauth",
}

func (r *hbaRule) checkType() error {
	token, err := r.next("connection type")
	if err != nil {
		return err
	}
	switch token.text {
	case "include", "include_if_exists", "include_dir":
		return fmt.Errorf("%s is not supported; write the lines themselves", token.text)
	}
	if !slices.Contains(hbaKinds, token.text) {
		return fmt.Errorf("unknown connection type %q; use one of %s", token.text, strings.Join(hbaKinds, ", "))
	}
	r.kind = token.text
	return nil
}

func (r *hbaRule) checkLists() error {
	for i, what := range []string{"database", "user"} {
		if len(r.fields) <= i {
			return fmt.Errorf("the line ends before its %s; %s", what, r.form())
		}
	}
	r.databases = r.fields[0]
	r.roles = r.fields[1]
	r.fields = r.fields[2:]
	return nil
}

// checkAddress reads the address of a rule for TCP connections: a keyword, a network in CIDR notation, a host name, or
// an IP address whose mask is the next field.
func (r *hbaRule) checkAddress() error {
	if r.kind == "local" {
		return nil
	}
	token, err := r.next("address")
	if err != nil {
		return err
	}
	r.host = token
	switch {
	case !token.quoted && slices.Contains([]string{"all", "samehost", "samenet"}, token.text):
		r.otherHosts = token.text != "samehost"
		return nil
	case strings.Contains(token.text, "/"):
		return r.checkCIDR(token.text)
	}
	addr, err := parseAddr(token.text)
	if err != nil {
		r.otherHosts = token.text != "localhost"
		return checkHostname(token.text)
	}
	return r.checkMask(addr)
}

// parseAddr parses an IP address or a mask. PostgreSQL uses getaddrinfo, which also accepts the short forms of
// inet_aton(3). The only short form accepted here is zero, as in 0/0. The others are misleading: the address in 10/8 is
// 0.0.0.10.
func parseAddr(text string) (netip.Addr, error) {
	if text == "0" || text == "0.0" || text == "0.0.0" {
		return netip.IPv4Unspecified(), nil
	}
	return netip.ParseAddr(text)
}

// loopbackBits returns the minimum prefix length at which a network around a loopback address contains no other hosts:
// 127.0.0.0/8 and ::1/128.
func loopbackBits(addr netip.Addr) int {
	if addr.Is4() {
		return 8
	}
	return addr.BitLen()
}

func (r *hbaRule) checkCIDR(text string) error {
	host, bits, _ := strings.Cut(text, "/")
	addr, err := parseAddr(host)
	if err != nil {
		if checkHostname(host) == nil {
			return fmt.Errorf("address %q: a host name cannot have a mask; omit /%s", text, bits)
		}
		return fmt.Errorf("address %q is not an IP address with a mask length, such as 10.0.0.0/8", text)
	}
	n, err := strconv.ParseUint(bits, 10, 16)
	if err != nil || int(n) > addr.BitLen() {
		return fmt.Errorf("address %q: the mask length is a number from 0 to %d", text, addr.BitLen())
	}
	r.otherHosts = !addr.IsLoopback() || int(n) < loopbackBits(addr)
	r.network = addr
	r.mask = prefixMask(int(n), addr.BitLen()/8)
	return nil
}

var (
	hostnameCharacters = regexp.MustCompile(`^[A-Za-z0-9_.-]*$`)
	// numericLabel matches a hexadecimal, octal or decimal number, as in inet_aton(3).
	numericLabel = regexp.MustCompile(`^(0[xX][[:xdigit:]]+|0[0-7]*|[1-9][0-9]*)$`)
)

func checkHostname(name string) error {
	if !hostnameCharacters.MatchString(name) {
		return fmt.Errorf("address %q is neither an IP address nor a host name", name)
	}
	if name == "" || abbreviatedIP(name) {
		return fmt.Errorf("address %q is not a complete IP address; write all its parts, such as 10.0.0.0/8", name)
	}
	return nil
}

// abbreviatedIP reports whether a resolver would read a name as an IP address, as it does with 10.1 and 0x7f.1.
func abbreviatedIP(name string) bool {
	for label := range strings.SplitSeq(name, ".") {
		if !numericLabel.MatchString(label) {
			return false
		}
	}
	return true
}

// checkMask reads the field after an IP address that has no mask length. If a method follows instead, the mask was
// omitted.
func (r *hbaRule) checkMask(addr netip.Addr) error {
	if len(r.fields) == 0 || slices.Contains(hbaMethods, r.fields[0][0].text) {
		return fmt.Errorf("address %q has no mask; write %s/%d for this address alone", addr, addr, addr.BitLen())
	}
	token, err := r.next("mask")
	if err != nil {
		return err
	}
	mask, err := parseAddr(token.text)
	if err != nil {
		return fmt.Errorf("mask %q is not an IP address; write the address as %s/%d, or a mask such as 255.0.0.0",
			token.text, addr, addr.BitLen())
	}
	if mask.Is4() != addr.Is4() {
		return fmt.Errorf("one of address %s and mask %s is IPv4 and the other is IPv6; use the same for both", addr, mask)
	}
	r.network = addr
	r.mask = mask.AsSlice()
	// A mask need not be contiguous: any zero bit within the loopback prefix admits other hosts.
	loopbackMask := r.mask[:loopbackBits(addr)/8]
	leavesLoopback := slices.ContainsFunc(loopbackMask, func(b byte) bool { return b != 0xff })
	r.otherHosts = !addr.IsLoopback() || leavesLoopback
	return nil
}

func (r *hbaRule) checkMethod() error {
	token, err := r.next("method")
	if err != nil {
		return err
	}
	r.method = token.text
	switch {
	case r.method == "sspi" || r.method == "bsd":
		return fmt.Errorf("method %s does not exist on Linux; use scram-sha-256", r.method)
	case !slices.Contains(hbaMethods, r.method):
		return fmt.Errorf("unknown method %q; use one of %s", r.method, strings.Join(hbaMethods, ", "))
	case r.method == "oauth" && r.major < 18, r.method == "radius" && r.major > 18:
		return fmt.Errorf("PostgreSQL %d has no method %s; use scram-sha-256", r.major, r.method)
	case r.kind == "local" && r.method == "ident":
		r.method = "peer" // as the server does
	case r.kind == "local" && r.method == "gss":
		return errors.New("method gss does not work on local sockets; use peer")
	case r.kind != "local" && r.method == "peer":
		return errors.New("method peer works on local sockets only; use scram-sha-256")
	case r.kind != "hostssl" && r.method == "cert":
		return errors.New("method cert works with hostssl only; begin the line with hostssl")
	}
	return nil
}
