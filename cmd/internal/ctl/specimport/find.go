package specimport

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/base/sysuser"
	"github.com/ramhq/ram/pg/instance/session"
	"github.com/ramhq/ram/spec"
)

const (
	connectTimeout = 5 * time.Second
	readTimeout    = 30 * time.Second
)

// found contains the discovered servers of one cluster.
type found struct {
	// servers are in discovery order, except that the primary comes first.
	servers []*server
	// missing lists the servers that could not be read, with the reasons.
	missing []missing

	// repmgr holds the nodes registered with repmgr, if it manages the cluster.
	repmgr []repmgrNode

	// The remaining fields come from Patroni or repmgr. If replication is nil, the replication settings are derived
	// from the primary.
	replication        *spec.Replication
	replicationComment string
	remarks            []string
	leftOut            []LeftOut
	memberSlots        []string // slots of standbys, including stopped ones
}

type missing struct {
	at         address
	reason     string
	isReceiver bool // another server sends WAL to it
	rejected   bool // it rejected the login
}

// address is the possible location of a server.
type address struct {
	host string
	port int
	// reason is the prefix for errors; it identifies the server that reported the address. isReceiver is set if that
	// server sends WAL to this address.
	reason     string
	isReceiver bool
	// node is the repmgr node with this address, or nil if the address has another origin.
	node *repmgrNode
	// cluster is set if the address is a guess, and holds the expected cluster_name. A guessed address may have no
	// server, or an unrelated one.
	cluster string
}

// find connects to the servers in a connection string, and to their upstreams and standbys. All servers must accept the
// same role. The addresses in guesses are tried first. If no server responds, only the field missing of the result is
// set.
func find(ctx context.Context, conninfo string, guesses ...address) (found, error) {
	config, err := pgx.ParseConfig(conninfo)
	if err != nil {
		return found{}, fmt.Errorf("invalid connection string: %w", err)
	}
	f := finder{conninfo: conninfo, tried: map[string]bool{}}
	for _, at := range guesses {
		f.add(at)
	}
	f.add(address{host: config.Host, port: int(config.Port)})
	for _, other := range config.Fallbacks {
		f.add(address{host: other.Host, port: int(other.Port)})
	}
	for len(f.next) > 0 {
		at := f.next[0]
		f.next = f.next[1:]
		// A failure at a guessed address is expected, and is not reported.
		if err := f.visit(ctx, at); err != nil && at.cluster == "" {
			f.missing = append(f.missing, missing{at, at.reason + err.Error(), at.isReceiver, errors.As(err, new(authError))})
		}
	}
	f.findRepmgrReceivers()
	// Remove from missing the servers that were read through another address.
	f.matchSocketServers()
	f.missing = slices.DeleteFunc(f.missing, func(m missing) bool { return m.isReceiver && f.hasAllStandbys() })
	return f.found, nil
}

// hasAllStandbys reports whether a standby was found for every WAL receiver. It compares counts, because a standby that
// connects through a proxy is not at the address that its upstream reports.
func (f *finder) hasAllStandbys() bool {
	standbys, receivers := 0, 0
	for _, s := range f.servers {
		if s.standby {
			standbys++
		}
		for _, r := range s.receivers {
			if r.replays {
				receivers++
			}
		}
	}
	return standbys >= receivers
}

type finder struct {
	found
	conninfo string
	next     []address
	tried    map[string]bool
}

func (f *finder) add(at address) {
	if !f.tried[at.String()] {
		f.tried[at.String()] = true
		f.next = append(f.next, at)
	}
}

// visit reads the server at an address, and queues its upstream and standbys. It skips a server that was already read
// through another address.
func (f *finder) visit(ctx context.Context, at address) error {
	conn, err := connect(ctx, f.conninfo, at)
	if err != nil {
		return err
	}
	defer conn.Close(ctx)
	ctx, cancel := context.WithTimeout(ctx, readTimeout)
	defer cancel()
	s, err := readServer(ctx, conn)
	if err != nil {
		return fmt.Errorf("could not read the server at %s: %w", at, err)
	}
	if name := s.text("cluster_name"); at.cluster != "" && name != at.cluster {
		return fmt.Errorf("the server at %s belongs to cluster %q, not %q", at, name, at.cluster)
	}
	for _, known := range f.servers {
		if known.started.Equal(s.started) && known.dataDir == s.dataDir && known.text("port") == s.text("port") {
			// An address has a reason if another server or repmgr has reported it.
			if at.reason != "" && known.localOnly() { // other hosts cannot use the address that ramctrl used
				known.host = at.host
			}
			known.setRepmgrNode(at.node)
			return nil
		}
		if known.systemID != s.systemID {
			return fmt.Errorf("the server at %s belongs to another cluster (system identifier %s, not %s)", at,
				s.systemID, known.systemID)
		}
	}
	if s.standby {
		f.servers = append(f.servers, s)
	} else {
		f.servers = append([]*server{s}, f.servers...)
	}
	s.setRepmgrNode(at.node)
	f.addRepmgrNodes(ctx, conn, s)
	f.addNeighbors(s)
	return nil
}

// addNeighbors queues the upstream and the standbys of a server. It skips receivers that do not replay WAL, such as
// pg_receivewal, and repmgr's nodes, whose exact addresses are already queued.
func (f *finder) addNeighbors(s *server) {
	if host := s.upstream["host"]; s.standby && host != "" {
		port, _ := strconv.Atoi(cmp.Or(s.upstream["port"], "5432"))
		for host := range strings.SplitSeq(host, ",") {
			f.add(address{host: host, port: port, reason: fmt.Sprintf("the upstream of the standby at %s: ", s.at())})
		}
	}
	for _, r := range s.receivers {
		// The server reports a standby's client address, but not its listening port. Usually all servers use the same
		// port.
		if r.replays && r.address != "" && !f.isRepmgrNode(r.name) {
			port, _ := strconv.Atoi(s.text("port"))
			f.add(address{host: r.address, port: port, reason: fmt.Sprintf("standby %s at %s: ",
				s.standbysAt(r.address), r.address), isReceiver: true})
		}
	}
}

// standbysAt names the standbys that connect to a server from an address.
func (s *server) standbysAt(address string) string {
	var names []string
	for _, r := range s.receivers {
		if r.replays && r.address == address {
			names = append(names, strconv.Quote(r.name))
		}
	}
	return strings.Join(slices.Compact(names), " or ")
}

func (a address) String() string { return net.JoinHostPort(a.host, strconv.Itoa(a.port)) }

func (s *server) at() address { return address{host: s.host, port: s.port} }

// localOnly reports whether other hosts cannot use the address at which ramctrl reached the server.
func (s *server) localOnly() bool { return isLocal(s.host) }

func isLocal(host string) bool {
	ip := net.ParseIP(host)
	isSocket := strings.HasPrefix(host, "/") || strings.HasPrefix(host, "@")
	isLoopback := host == "localhost" || (ip != nil && ip.IsLoopback())
	return isSocket || isLoopback
}

// connect connects to an address with the role, password and TLS of a connection string.
func connect(ctx context.Context, conninfo string, at address) (*pgx.Conn, error) {
	text, err := withAddress(conninfo, at)
	if err != nil {
		return nil, err
	}
	config, err := pgx.ParseConfig(text)
	if err != nil {
		return nil, err
	}
	config.ConnectTimeout = connectTimeout
	config.RuntimeParams["application_name"] = "ramctrl spec import"
	conn, err := pgx.ConnectConfig(ctx, config)
	if err != nil && strings.HasPrefix(at.host, "/") {
		// Debian allows passwordless login only for the system user postgres. If ramctrl runs as root, connect as that
		// user.
		if as, lookUpErr := sysuser.LookUp(""); lookUpErr == nil && as.Other {
			// Plain omits ram's session settings, which would hide those of the server.
			conn, asErr := session.Config{SocketDir: at.host, Port: at.port, Role: config.User, As: as, Plain: true}.Connect(ctx)
			if asErr == nil {
				return conn, nil
			}
		}
	}
	if err != nil {
		return nil, fmt.Errorf("could not connect to %s as %s: %w", at, config.User, cause(err, at))
	}
	return conn, nil
}

// cause extracts the server or network error, which pgx repeats for each connection attempt.
func cause(err error, at address) error {
	var rejected *pgconn.PgError
	var failed *net.OpError
	switch {
	case errors.As(err, &rejected) && strings.HasPrefix(rejected.Code, "28"): // invalid authorization
		return authError{at, rejected.Message}
	case errors.As(err, &rejected):
		return errors.New(rejected.Message)
	case errors.As(err, &failed):
		return failed.Err
	}
	return errors.New(strings.Join(strings.Fields(err.Error()), " "))
}

// withAddress returns conninfo with its hosts and ports replaced by at.
func withAddress(conninfo string, at address) (string, error) {
	if !isURI(conninfo) {
		c, err := pg.ParseConninfo(conninfo)
		if err != nil {
			return "", err
		}
		delete(c, "hostaddr")
		c["host"], c["port"] = at.host, strconv.Itoa(at.port)
		return c.String(), nil
	}
	separator := "?"
	if strings.Contains(conninfo, separator) {
		separator = "&"
	}
	// The last value of a parameter takes precedence, even over the hosts in the URI.
	return conninfo + separator + url.Values{"host": {at.host}, "port": {strconv.Itoa(at.port)}}.Encode(), nil
}

func isURI(conninfo string) bool {
	return strings.HasPrefix(conninfo, "postgres://") || strings.HasPrefix(conninfo, "postgresql://")
}
