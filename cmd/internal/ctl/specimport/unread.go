package specimport

import (
	"fmt"
	"maps"
	"net"
	"slices"
	"strconv"
	"strings"

	"github.com/ramhq/ram/pg"
)

// authError is an authentication failure reported by a server.
type authError struct {
	at      address
	message string
}

func (e authError) Error() string {
	if strings.HasPrefix(e.at.host, "/") {
		return e.message + "; run ramctrl as root or as PostgreSQL's system user, or set PGPASSWORD"
	}
	return fmt.Sprintf(`%s; set PGPASSWORD, or run ramctrl as root on the server's host and connect through the Unix socket: `+
		`"host=/var/run/postgresql port=%d user=postgres" (for two servers on one host: `+
		`"host=/var/run/postgresql,/var/run/postgresql port=5432,5433 user=postgres")`, e.message, e.at.port)
}

// isAt reports whether s was read through its Unix socket and also listens at the given local address.
func (s *server) isAt(at address) bool {
	if !strings.HasPrefix(s.host, "/") || s.text("port") != strconv.Itoa(at.port) {
		return false
	}
	listens := pg.SplitList(s.text("listen_addresses"))
	return slices.Contains(listens, at.host) || slices.Contains(listens, "*") && isThisHost(at.host)
}

// isThisHost reports whether an address or host name refers to this host.
func isThisHost(host string) bool {
	own, _ := net.InterfaceAddrs()
	addresses, _ := net.LookupHost(host)
	return slices.ContainsFunc(addresses, func(address string) bool {
		ip := net.ParseIP(address)
		return ip.IsLoopback() || slices.ContainsFunc(own, func(a net.Addr) bool {
			network, ok := a.(*net.IPNet)
			return ok && network.IP.Equal(ip)
		})
	})
}

// matchSocketServers removes from missing the upstreams and repmgr nodes that were read through their Unix socket, and
// records their network addresses.
func (f *found) matchSocketServers() {
	f.missing = slices.DeleteFunc(f.missing, func(m missing) bool {
		// An address has a reason if a server or repmgr has reported it. The port of a WAL receiver is only a guess,
		// unless it is a repmgr node, and could match another server on this host.
		mayMatch := m.at.reason != "" && (!m.isReceiver || m.at.node != nil)
		if !mayMatch {
			return false
		}
		i := slices.IndexFunc(f.servers, func(s *server) bool { return s.isAt(m.at) })
		if i >= 0 {
			f.servers[i].host = m.at.host
		}
		return i >= 0
	})
}

// addStandbys adds the remote standbys that are replicating but could not be read, usually because they reject the
// login, as on Debian. Their settings are copied from the primary. ram would not adopt such a standby if the spec had
// no node for it.
func (f *found) addStandbys() {
	for i, m := range f.missing {
		switch {
		case !m.isReceiver:
		case isThisHost(m.at.host), m.at.host == f.servers[0].host: // it cannot share the primary's data directory
			f.missing[i].reason += ". It has no node in this spec: add one if ram should adopt it"
		default:
			f.servers = append(f.servers, f.servers[0].standIn(m.at.host, m.at.port))
		}
	}
}

// standIn returns a copy of s with another address, as a stand-in for a standby that could not be read.
func (s *server) standIn(host string, port int) *server {
	other := *s
	other.host = host
	other.port = port
	other.standby = true
	other.copiedFrom = s.host
	other.upstream = nil
	other.ownSlot = ""
	other.receivers = nil
	other.settings = maps.Clone(s.settings)
	listens := other.settings["listen_addresses"]
	listens.value = strings.ReplaceAll(listens.value, s.host, host)
	if own := externalAddress(s); own != "" {
		listens.value = strings.ReplaceAll(listens.value, own, host)
	}
	other.settings["listen_addresses"], other.settings["port"] = listens, setting{value: strconv.Itoa(port), set: true}
	return &other
}
