package pgconf

import (
	"maps"
	"net/netip"
	"slices"
	"strings"

	"github.com/ramhq/ram/pg"
)

// Addresses maps the host names of nodes to their IP addresses. The configuration has the addresses, because
// PostgreSQL waits for the resolver when it finds a name: a WAL receiver can then neither connect nor be stopped, and a
// name in pg_hba.conf delays the login of every client that no earlier line matches.
type Addresses map[string][]netip.Addr

// addressesSetting records in ram.conf the Addresses that the files contain, such as "a=10.0.0.1,fd00::1 b=10.0.0.2".
// PostgreSQL ignores it.
const addressesSetting = "ram.addresses"

func (all Addresses) setting() string {
	var items []string
	for _, host := range slices.Sorted(maps.Keys(all)) {
		items = append(items, host+"="+pg.JoinAddresses(all[host]))
	}
	return strings.Join(items, " ")
}

// writtenAddresses returns the addresses with which the files were written.
func writtenAddresses(f pg.ConfigFiles) Addresses {
	entries, _ := pg.ParseConf(f.Managed)
	all := Addresses{}
	for item := range strings.FieldsSeq(confValues(entries)[addressesSetting]) {
		host, list, _ := strings.Cut(item, "=")
		for text := range strings.SplitSeq(list, ",") {
			if addr, err := netip.ParseAddr(text); err == nil {
				all[host] = append(all[host], addr)
			}
		}
	}
	return all
}

// inHBA returns the lines of pg_hba.conf, with one line for each address in place of a line of HBAFor that has a name.
func (all Addresses) inHBA(lines []string) []string {
	if len(all) == 0 {
		return lines
	}
	const minFields = 5
	var replaced []string
	for _, line := range lines {
		fields := strings.Fields(line)
		addressField := len(fields) - 2 // a quoted name before it may contain spaces
		if len(fields) < minFields || fields[addressField+1] != pg.SCRAM || len(all[fields[addressField]]) == 0 {
			replaced = append(replaced, line)
			continue
		}
		for _, addr := range all[fields[addressField]] {
			fields[addressField] = hbaAddresses(addr.WithZone("").String())[0]
			replaced = append(replaced, strings.Join(fields, " "))
		}
	}
	return replaced
}

// ListenFallback is the address on which a server listens because it was started while its host name could not be
// resolved. The zero value means that it listens on the name.
type ListenFallback struct {
	Host    string `json:"host"`
	Address string `json:"address"`
}

// Restore returns a value of listen_addresses of such a server as it was assigned, with the name.
func (f ListenFallback) Restore(listens string) string {
	return replaceLast(listens, f.Address, f.Host)
}

func (f ListenFallback) apply(listens string) string { return replaceLast(listens, f.Host, f.Address) }

// replaceLast replaces the last item of listen_addresses, which is the node's host, if it is from.
func replaceLast(listens, from, to string) string {
	if from == "" {
		return listens
	}
	if listens == from || strings.HasSuffix(listens, ","+from) {
		return strings.TrimSuffix(listens, from) + to
	}
	return listens
}
