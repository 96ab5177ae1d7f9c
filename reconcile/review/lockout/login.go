package lockout

import (
	"maps"
	"net/netip"
	"slices"
	"time"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/hba"
	"github.com/ramhq/ram/reconcile/config/pgconf"
	"github.com/ramhq/ram/reconcile/state"
)

// verdict is what a change means for a client's next login, from the best to the worst.
type verdict int

const (
	unaffected verdict = iota
	unknown
	lockedOut
)

// outcome is a verdict with Finding.Object and Finding.Reason. The zero value is that of an unaffected client.
type outcome struct {
	verdict        verdict
	object, reason string
}

// worst returns the first outcome with the worst verdict.
func worst(outcomes ...outcome) (found outcome) {
	for _, o := range outcomes {
		if o.verdict > found.verdict {
			found = o
		}
	}
	return found
}

// change is one node under the current and the proposed spec.
type change struct {
	before, after server
	// poolerAddress is the source of the pooler's connections to PostgreSQL, as in hba.Client.Address.
	poolerAddress string
	now           time.Time
	// peaks are the highest numbers of sessions that any node has sampled.
	peaks state.SessionCounts
}

// altersNode reports whether the change has a part that is specific to this node, and that can affect a login.
func (c change) altersNode() bool {
	was, is := c.before.node, c.after.node
	moves := was.Host != is.Host || was.Ports.Postgres != is.Ports.Postgres
	movesEndpoint := c.before.spec.Endpoint.AddressIn(was.Site) != c.after.spec.Endpoint.AddressIn(is.Site)
	lowersLimit := c.after.limits.server < c.before.limits.server
	return moves || movesEndpoint || lowersLimit || !maps.Equal(was.Parameters, is.Parameters)
}

// login returns the outcome of the change for a kind of client. A client that the current spec already rejects is
// unaffected. For a pooled client, both its connection to the pooler and the pooler's connection to the server are
// checked. denial checks the roles and databases, and match returns the lines of pg_hba.conf that may apply.
func (c change) login(kind state.ClientKind) outcome {
	// A session outlasts the change that locks it out, and its kind is stored for longer still.
	if c.admission(kind) == lockedOut {
		return outcome{}
	}
	client := kind.Client
	found := worst(c.after.denial(kind), c.exceedsLimit(kind))
	if kind.Route != "" {
		return worst(found, c.reachPooler(kind), c.throughPooler(kind), c.password(client.Role))
	}
	found = worst(found, c.reachServer(client), c.authenticate(client))
	if slices.ContainsFunc(c.after.match(client), checksPassword) {
		found = worst(found, c.password(client.Role))
	}
	return found
}

// admission returns whether the current spec admits a kind of client (unaffected), rejects it (lockedOut), or may do
// either.
func (c change) admission(kind state.ClientKind) verdict {
	s, client := c.before, kind.Client
	if s.denial(kind).verdict == lockedOut {
		return lockedOut
	}
	if kind.Route == "" {
		return s.admission(client, c.now)
	}
	if !s.spec.EndpointIsPooled() || s.poolerPort(kind.Route) == 0 {
		return lockedOut
	}
	atPooler := s.pooler().admission(client, c.now)
	return max(atPooler, s.admission(c.relayed(s, client), c.now))
}

// admission is change.admission for the lines of pg_hba.conf and the expiry of the password.
func (s server) admission(client hba.Client, now time.Time) verdict {
	lines := s.match(client)
	hasExpired := s.rights != nil && expiresBy(s.rights.Roles[client.Role], now)
	fails := func(line hba.Match) bool {
		if isRejection(line) {
			return true
		}
		// VALID UNTIL applies only to the password, so other methods still admit the role.
		return hasExpired && checksPassword(line)
	}
	lacksTLS := client.Encryption == pg.EncryptionTLS && !s.offersTLS
	switch {
	case !slices.ContainsFunc(lines, func(line hba.Match) bool { return !fails(line) }):
		return lockedOut
	case lacksTLS, slices.ContainsFunc(lines, fails):
		return unknown
	}
	return unaffected
}

// readmission returns how certain it is that the change ends the lockout of a client: the outcome that its revert has.
func (c change) readmission(seen state.SeenClient) outcome {
	current := c.admission(seen.Kind)
	if current == unaffected {
		return outcome{}
	}
	if current == unknown && seen.Sessions > 0 {
		return outcome{} // a connected client is presumably admitted
	}
	revert := c
	revert.before, revert.after = c.after, c.before
	found := revert.login(seen.Kind)
	if revert.admission(seen.Kind) == unknown {
		found.verdict = min(found.verdict, unknown)
	}
	return found
}

// throughPooler checks the authentication of a client at the pooler, and that of the pooler's connection.
func (c change) throughPooler(kind state.ClientKind) outcome {
	poolers := change{before: c.before.pooler(), after: c.after.pooler()}
	first := poolers.authenticate(kind.Client)
	if first.verdict != unaffected {
		first.reason += ", at the pooler"
	}
	relay := c.compare(c.before.match(c.relayed(c.before, kind.Client)), c.after.match(c.relayed(c.after, kind.Client)))
	if relay.verdict != unaffected {
		relay.reason += ", for the pooler's connection"
	}
	return worst(first, relay)
}

// relayed returns the connection that a pooler makes to a server for one of its clients.
func (c change) relayed(to server, client hba.Client) hba.Client {
	client.Address = c.poolerAddress
	client.Encryption = to.poolerEncryption()
	return client
}

// reachServer checks that a direct client still finds PostgreSQL where it has connected.
func (c change) reachServer(client hba.Client) outcome {
	switch {
	case c.before.node.Ports.Postgres != c.after.node.Ports.Postgres:
		return outcome{lockedOut, "node " + c.after.node.Name, "the port of the server changes"}
	case client.Address == "":
		// It uses a Unix socket.
		if len(c.removedItems(pgconf.SocketDirsSetting)) > 0 {
			return outcome{unknown, "postgres", "a socket directory that it may use is removed"}
		}
		return outcome{}
	}
	removed := c.removedItems(pgconf.ListenSetting)
	if !isLoopback(client.Address) { // such a client cannot have connected to a loopback address
		removed = slices.DeleteFunc(removed, isLoopback)
	}
	listensOnAll := slices.Contains(pg.SplitList(c.after.settings[pgconf.ListenSetting]), "*")
	if len(removed) > 0 && !listensOnAll {
		return outcome{unknown, "postgres", "the server stops listening on an address that it may use"}
	}
	return c.reachHost(pgconf.ListensOnAll(c.before.settings[pgconf.ListenSetting]))
}

// reachHost checks the addresses of the node. servedEndpoint is whether the client's port was open on the endpoint's
// address.
func (c change) reachHost(servedEndpoint bool) outcome {
	virtual := c.before.spec.Endpoint.AddressIn(c.before.node.Site)
	losesEndpoint := virtual.IsValid() && virtual != c.after.spec.Endpoint.AddressIn(c.after.node.Site)
	switch {
	case losesEndpoint && servedEndpoint:
		return outcome{unknown, "endpoint", "it may use the address of the endpoint, which changes"}
	case c.before.node.Host != c.after.node.Host:
		return outcome{unknown, "node " + c.after.node.Name, "it may use the address of the node, which changes"}
	}
	return outcome{}
}

// removedItems returns the items that the change removes from a list in the settings.
func (c change) removedItems(setting string) []string {
	remaining := pg.SplitList(c.after.settings[setting])
	return slices.DeleteFunc(pg.SplitList(c.before.settings[setting]), func(item string) bool {
		return slices.Contains(remaining, item)
	})
}

func isLoopback(host string) bool {
	address, _ := netip.ParseAddr(host) // a name gives the zero address
	return host == "localhost" || address.IsLoopback()
}

// reachPooler checks that a pooled client still finds a pooler where it has connected.
func (c change) reachPooler(kind state.ClientKind) outcome {
	switch port := c.after.poolerPort(kind.Route); {
	case port == 0:
		return outcome{lockedOut, "pooler", "its pooler is removed"}
	case port != c.before.poolerPort(kind.Route):
		return outcome{lockedOut, "pooler", "the port of its pooler changes"}
	case !c.after.spec.EndpointIsPooled():
		return outcome{unknown, "pooler", "an external pooler must take over its port"}
	}
	// With an endpoint address, a pooler listens on all addresses of its host.
	return c.reachHost(true)
}

const (
	reasonTLSOff     = "TLS is turned off, and it may require TLS"
	reasonTLSChanges = "the TLS settings change, and it may verify the server"
)

// authenticate checks TLS and pg_hba.conf for a client. With libpq's default, sslmode=prefer, a client tries TLS
// first, and connects without it if the server does not offer it or rejects the login.
//
// See https://www.postgresql.org/docs/current/libpq-connect.html#LIBPQ-CONNECT-SSLMODE.
func (c change) authenticate(client hba.Client) outcome {
	before := c.before.match(client)
	found := c.compare(before, c.after.match(client))
	if client.Address == "" || client.Encryption == pg.EncryptionGSS {
		// Neither the Unix socket nor GSS encryption uses TLS.
		return found
	}
	encrypted, plain := client, client
	encrypted.Encryption = pg.EncryptionTLS
	plain.Encryption = ""
	if client == plain {
		// It is connected without TLS, and may have to use TLS from now on.
		if found.verdict != lockedOut || !c.after.offersTLS || !admits(c.after.match(encrypted)) {
			return found
		}
		if c.before.offersTLS && admits(c.before.match(encrypted)) { // so it has chosen not to use TLS
			return outcome{lockedOut, "postgres", "pg_hba.conf requires TLS, which it does not use"}
		}
		return outcome{unknown, "postgres", "pg_hba.conf requires TLS, which it may not use"}
	}
	losesTLS := c.before.offersTLS && !c.after.offersTLS
	canFallBack := c.compare(before, c.after.match(plain)).verdict != lockedOut
	switch {
	case losesTLS && canFallBack:
		return outcome{unknown, "postgres", reasonTLSOff}
	case losesTLS:
		return outcome{lockedOut, "postgres", "TLS is turned off, and pg_hba.conf does not admit it without TLS"}
	case found.verdict == lockedOut && canFallBack:
		return outcome{unknown, "postgres", "pg_hba.conf admits it only without TLS, and it may require TLS"}
	case !c.before.hasSameTLS(c.after):
		return worst(found, outcome{unknown, "postgres", reasonTLSChanges})
	}
	return found
}

// expiryHorizon is how soon a password must expire for that to count as an effect of the change.
const expiryHorizon = 30 * 24 * time.Hour

func expiresBy(r state.RoleRights, t time.Time) bool {
	return !r.ValidUntil.IsZero() && !r.ValidUntil.After(t)
}

// password checks the password of a role, for a client that needs one.
func (c change) password(role string) outcome {
	if c.before.rights == nil {
		return outcome{}
	}
	before, after := c.before.rights.Roles[role], c.after.rights.Roles[role]
	switch {
	case expiresBy(after, c.now) && !expiresBy(before, c.now):
		return outcome{lockedOut, "role " + role, "valid_until is in the past"}
	case expiresBy(after, c.now.Add(expiryHorizon)) && !expiresBy(before, after.ValidUntil):
		return outcome{unknown, "role " + role, "its password expires at " + after.ValidUntil.Format(time.RFC3339)}
	case after.NewPassword:
		return outcome{unknown, "role " + role, "the password changes, and it may not have the new one"}
	}
	return outcome{}
}

// compare returns the outcome for a client that one of the lines before has admitted, and to which one of the lines
// after will apply. Both are results of hba.File.Match. It considers every pair of lines whose conditions are compatible,
// so a host name or samenet causes no doubt unless the change matters for it.
func (c change) compare(before, after []hba.Match) outcome {
	var outcomes []outcome
	for i, was := range before {
		if was.Method == hba.MethodReject || hasCondition(before[:i], was.Condition) {
			continue
		}
		for j, next := range after {
			// A line applies only if the conditions of all earlier lines are false.
			isShadowed := hasCondition(before[:i], next.Condition) || hasCondition(after[:j], next.Condition)
			if !isShadowed && !hasCondition(after[:j], was.Condition) {
				outcomes = append(outcomes, c.compareLines(was, next))
			}
		}
	}
	found := worst(outcomes...)
	if slices.ContainsFunc(outcomes, func(o outcome) bool { return o.verdict != found.verdict }) {
		return outcome{unknown, "postgres", "it depends on a line of pg_hba.conf that only the server can evaluate, " +
			"such as one with a host name"}
	}
	return found
}

func hasCondition(lines []hba.Match, condition string) bool {
	return slices.ContainsFunc(lines, func(m hba.Match) bool { return m.Condition == condition })
}

// compareLines returns the outcome for a client whose line of pg_hba.conf changes from was to next.
//
// See https://www.postgresql.org/docs/current/auth-password.html.
func (c change) compareLines(was, next hba.Match) outcome {
	// The method md5 uses SCRAM for a role that has a SCRAM verifier.
	staysSCRAM := was.Method == pg.SCRAM && next.Method == "md5"
	keepsMethod := next.Method == was.Method || staysSCRAM
	// hba.IdentMap is ram's own map, which the spec does not change.
	usesIdent := next.Options["map"] != "" && next.Options["map"] != hba.IdentMap
	switch {
	case next.Method == hba.MethodReject:
		return outcome{lockedOut, "postgres", "no line of pg_hba.conf admits it"}
	case next.Method == hba.MethodTrust && len(next.Options) == 0:
		return outcome{}
	case !keepsMethod || !maps.Equal(was.Options, next.Options):
		return outcome{unknown, "postgres", "its authentication method or the options change"}
	case usesIdent && c.losesIdent():
		return outcome{unknown, "postgres", "a line of pg_ident.conf that it may need is removed"}
	}
	return outcome{}
}

func (c change) losesIdent() bool {
	isRemoved := func(line string) bool { return !slices.Contains(c.after.spec.Postgres.Ident, line) }
	return slices.ContainsFunc(c.before.spec.Postgres.Ident, isRemoved)
}

// admits reports whether any line in a result of hba.File.Match lets the client authenticate.
func admits(lines []hba.Match) bool {
	return slices.ContainsFunc(lines, func(m hba.Match) bool { return m.Method != hba.MethodReject })
}

func isRejection(line hba.Match) bool { return line.Method == hba.MethodReject }

// checksPassword reports whether a line uses the password that PostgreSQL stores.
func checksPassword(line hba.Match) bool {
	return slices.Contains([]string{pg.SCRAM, "md5", "password"}, line.Method)
}
