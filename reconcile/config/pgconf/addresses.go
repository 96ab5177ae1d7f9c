package pgconf

import (
	"net/netip"
	"slices"
	"strings"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/state"
)

// anyAddress are the items of listen_addresses that stand for all addresses of the machine.
var anyAddress = []string{"*", "0.0.0.0", "::"}

// ListensOnAll reports whether a value of listen_addresses has a wildcard.
func ListensOnAll(listens string) bool {
	return slices.ContainsFunc(pg.SplitList(listens), func(item string) bool { return slices.Contains(anyAddress, item) })
}

// listenAddresses returns the value of listen_addresses: the spec's addresses, then the node's host. The host is
// omitted if the others include it, because PostgreSQL cannot bind an address twice.
func listenAddresses(host, named string) string {
	items := slices.DeleteFunc(pg.SplitList(named), func(item string) bool { return item == host })
	if slices.Contains(items, "*") {
		return "*"
	}
	if addr, err := netip.ParseAddr(host); err == nil {
		all := "::"
		if addr.Is4() {
			all = "0.0.0.0"
		}
		if slices.Contains(items, all) {
			return strings.Join(items, ",")
		}
	}
	return strings.Join(append(items, host), ",")
}

// ReachableAt returns the address at which other nodes reach a server whose listen_addresses is listens. That is
// normally wanted. After a node has moved, however, its server keeps the old address until it is restarted. That
// address is the last item; see listenAddresses.
func ReachableAt(listens, wanted string) string {
	items := pg.SplitList(listens)
	if slices.ContainsFunc(items, func(item string) bool { return item == wanted || slices.Contains(anyAddress, item) }) {
		return wanted
	}
	if len(items) == 0 {
		return ""
	}
	return items[len(items)-1]
}

// SocketDirs returns the Unix socket directories for clients, in addition to ramd's own. The configuration files must
// have the same list: PostgreSQL compares it with its command line on each reload, and reports a pending restart if
// they differ. If the server does not start with the assigned settings, the list is the one with which it last started.
func SocketDirs(a state.Assignment, host HostValues) []string {
	dirs, _ := namedSocketDirs(a, host)
	return host.usable(pg.SplitList(dirs))
}

// namedSocketDirs returns the spec's unix_socket_directories for the next start, and whether that parameter is set.
func namedSocketDirs(a state.Assignment, host HostValues) (dirs string, named bool) {
	settings := a.Settings
	if host.Rejected.AppliesTo(a) && host.Rejected.Kept != nil {
		settings = host.Rejected.Kept
	}
	dirs, named = settings[SocketDirsSetting]
	return dirs, named
}

func (h HostValues) usable(dirs []string) []string {
	return slices.DeleteFunc(dirs, func(dir string) bool { return slices.Contains(h.UnusableSocketDirs, dir) })
}
