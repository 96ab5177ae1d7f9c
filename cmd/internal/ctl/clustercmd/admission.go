package clustercmd

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"strconv"
	"strings"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/hba"
	"github.com/ramhq/ram/spec"
)

// psqlAsRole is the command for a session of an ordinary role.
const psqlAsRole = `psql "$(ramctrl connect dsn --user ROLE --dbname NAME)"`

// invalidAuthorization is the SQLSTATE of a rejection by pg_hba.conf, among others.
const invalidAuthorization = "28000"

// changesLogin reports whether psql's arguments have an option that replaces the role, the database or the server, or
// with which psql does not connect.
func changesLogin(args []string) bool {
	options := []string{"-U", "--username", "-d", "--dbname", "-h", "--host", "-p", "--port", "-V", "--version", "-?", "--help"}
	return slices.ContainsFunc(args, func(arg string) bool {
		return slices.ContainsFunc(options, func(option string) bool { return strings.HasPrefix(arg, option) })
	})
}

// checkAdmission returns an error with the remedies if pg_hba.conf rejects a login to e from this machine. psql replaces
// this process, so its own error could not be explained afterwards. Any other failure is left for psql to report.
func (a app) checkAdmission(ctx context.Context, c *spec.Cluster, e destination) error {
	if a.Sys.Dial == nil {
		return nil
	}
	for i, host := range e.hosts {
		rejection, reached := a.tryLogin(ctx, c, e, i)
		if rejection != "" {
			return rejectedLoginError(c, e, host, rejection)
		}
		if reached { // all nodes have the same rules
			return nil
		}
	}
	return ctx.Err()
}

// tryLogin begins a login at the host of e with the index i, in each way that psql may try. It ends when the server
// requests a password, which the server does not log. rejection is the server's message if pg_hba.conf rejects all of
// them, and reached is false if no connection could be opened.
func (a app) tryLogin(ctx context.Context, c *spec.Cluster, e destination, i int) (rejection string, reached bool) {
	modes := []string{"require", "disable"}
	if e.caFile != "" {
		modes = []string{"verify-full"}
	} else if c.Postgres.TLS == spec.TLSOff {
		modes = []string{"disable"}
	}
	for _, mode := range modes {
		config, err := pgconn.ParseConfig(pg.Conninfo{
			"host": e.hosts[i], "port": strconv.Itoa(e.ports[i]), "user": e.user, "dbname": e.dbname,
			"sslmode": mode, "sslrootcert": e.caFile, "connect_timeout": e.connectTimeout(),
			"target_session_attrs": "any", pg.RequireAuth: "none",
		}.String())
		if err != nil {
			return "", reached
		}
		config.DialFunc = func(ctx context.Context, _, addr string) (net.Conn, error) {
			conn, err := a.Sys.Dial(ctx, addr)
			reached = reached || err == nil
			return conn, err
		}
		conn, err := pgconn.ConnectConfig(ctx, config)
		if err == nil {
			_ = conn.Close(ctx) // the method is trust or cert
			return "", true
		}
		// The name of the file is the same in every language of the server's messages.
		failure, ok := errors.AsType[*pgconn.PgError](err)
		if !ok || failure.Code != invalidAuthorization || !strings.Contains(failure.Message, "pg_hba.conf") {
			return "", reached
		}
		rejection = failure.Message
	}
	return rejection, true
}

// rejectedLoginError explains the message with which the server at host has rejected the superuser.
func rejectedLoginError(c *spec.Cluster, e destination, host, message string) error {
	text := fmt.Sprintf("the rules of hba do not admit the superuser %s to database %s from this machine. "+
		"By default, only the nodes may connect as the superuser.\n"+
		"Open the session on a node:\n  ssh -t %s sudo RAM_CLUSTER=%s ramctrl connect psql\n"+
		"Or connect with the password of another role:\n  %s", e.user, e.dbname, host, c.Name, psqlAsRole)
	client, known := clientAddressIn(message)
	// ram's own lines for its role precede those of the spec.
	if !known || e.user == pg.OwnSuperuser {
		return errors.New(text)
	}
	kind := "host"
	if c.ManagesTLS() {
		kind = "hostssl"
	}
	line := fmt.Sprintf("%s all %s %s %s", kind, hba.Name(e.user), netip.PrefixFrom(client, client.BitLen()), hba.MethodSCRAM)
	return fmt.Errorf("%s\nOr admit this machine, with this first line of hba in the spec:\n  %q", text, line)
}

// clientAddressIn returns the first IP address in a message of PostgreSQL. Behind NAT, it is not one of this machine.
func clientAddressIn(message string) (address netip.Addr, found bool) {
	isSeparator := func(r rune) bool { return !strings.ContainsRune("0123456789abcdef.:", r) }
	for word := range strings.FieldsFuncSeq(message, isSeparator) {
		if address, err := netip.ParseAddr(word); err == nil {
			return address, true
		}
	}
	return netip.Addr{}, false
}
