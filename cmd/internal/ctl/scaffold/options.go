package scaffold

import (
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/spec"
)

// options describe the cluster. The exported fields and methods are for the templates.
type options struct {
	Name      string
	Version   int
	Memory    pg.Bytes
	CPUs      int
	BackupURL string
	// Environment holds variables for ramd, which may be secret.
	Environment map[string]string
	// Locale and TimeZone are empty for ram's defaults, and Endpoint is nil for none.
	Locale, TimeZone string
	Endpoint         *spec.Endpoint

	directory directory
	hosts     []string
	// zones has one entry for each host, or none.
	zones   []string
	disk    pg.Bytes
	clients []netip.Prefix
}

// placeholders returns valid options. Each answer replaces one of them, so that the spec can be validated after it.
func placeholders() options {
	return options{
		Name: "orders", Version: 17, Memory: 16 * pg.GB, CPUs: 4, BackupURL: "file:///mnt/backups",
		hosts: []string{"10.0.0.11", "10.0.0.12", "10.0.0.13"}, disk: 100 * pg.GB,
	}
}

// question is one input of init, which comes from a flag or from the terminal.
type question struct {
	flag string
	// text is the flag's usage, and the prompt. The name of the value is in backquotes.
	text    string
	example string
	// fallback describes the effect of an empty answer. It is empty if an answer is required.
	fallback string
	// applies reports whether the terminal prompts for the answer, given the earlier ones. Nil means always.
	applies func(options) bool
	// set stores an answer that is not empty.
	set func(o *options, answer string) error
}

// questions returns the inputs in the order of the prompts. lookupEnv reads the environment of ramctrl.
func questions(lookupEnv func(string) (string, bool)) []question {
	return []question{
		{flag: "name", text: "`NAME` of the cluster and of its database", example: "orders", set: (*options).setName},
		{
			flag: "hosts", text: "`ADDRESSES` or names of the Debian hosts; failover needs three",
			example: "10.0.0.11,10.0.0.12,10.0.0.13", set: (*options).setHosts,
		},
		{
			flag: "zones", text: "`ZONES` of these hosts, such as their data centers", example: "north,south,west",
			fallback: "each host is a zone", set: (*options).setZones,
		},
		{
			flag: "postgres", text: "major `VERSION` of PostgreSQL; if Debian lacks it, it comes from apt.postgresql.org",
			example: "17", set: func(o *options, answer string) error { return parseCount(&o.Version, answer) },
		},
		{
			flag: "locale", text: "`LOCALE` of the databases, which cannot change later: that of a language sorts " +
				"apple before Zebra, while C.UTF-8 is faster and sorts Zebra first",
			example: "en_US.UTF-8", fallback: pg.Locale, set: (*options).setLocale,
		},
		{
			flag: "timezone", text: "time `ZONE` of sessions and of the backup schedule", example: "Europe/Stockholm",
			fallback: "UTC", set: (*options).setTimeZone,
		},
		{
			flag: "memory", text: "`SIZE` of the memory that PostgreSQL may use on each host", example: "16GB",
			set: func(o *options, answer string) error { return parseSize(&o.Memory, answer, minMemory) },
		},
		{
			flag: "cpus", text: "`NUMBER` of processors that PostgreSQL may use on each host", example: "4",
			set: func(o *options, answer string) error { return parseCount(&o.CPUs, answer) },
		},
		{
			flag: "disk", text: "`SIZE` of the disk that has /var/lib/ram on each host", example: "500GB",
			set: func(o *options, answer string) error { return parseSize(&o.disk, answer, minDisk) },
		},
		{
			flag: "clients", text: "`NETWORKS` from which applications and this machine connect",
			example: "10.0.0.0/16", set: (*options).setClients,
		},
		{
			flag: "endpoint", text: "unused `ADDRESS` in the hosts' subnet that follows the primary, and any DNS names " +
				"for it; drivers that accept only one host need it, but most clouds cannot move it",
			example: "10.0.0.10,orders.db.example.org", fallback: "none", set: (*options).setEndpoint,
			applies: func(o options) bool { return len(o.hosts) > 1 },
		},
		{
			flag: "backup-url", text: "`URL` of a bucket for backups, or file:// and a directory that all hosts mount",
			example: "s3://backups/orders?region=eu-north-1", set: (*options).setBackupURL,
		},
		{
			flag: "backup-env", text: "`VARIABLES` of your environment with the bucket's credentials, to copy to the hosts",
			example: "AWS_ACCESS_KEY_ID,AWS_SECRET_ACCESS_KEY", fallback: "none, as with an instance role",
			applies: options.usesBucket,
			set:     func(o *options, answer string) error { return o.copyEnvironment(answer, lookupEnv) },
		},
	}
}

// answer returns o with the answer to a question. It returns an error if the answer would make the spec invalid.
func (o options) answer(q question, answer string) (options, error) {
	answer = strings.TrimSpace(answer)
	switch {
	case answer == "" && q.fallback == "":
		return o, errors.New("a value is required, such as " + q.example)
	case answer == "":
		return o, nil
	}
	changed := o
	if err := q.set(&changed, answer); err != nil {
		return o, err
	}
	if _, err := changed.spec(); err != nil {
		return o, err
	}
	return changed, nil
}

// reservedNames are the files of /etc/ram that the spec or the key of a cluster with that name would replace.
var reservedNames = map[string]string{"backup": "backup.key is the backup key", "host": "host.hcl is the host policy"}

func (o *options) setName(name string) error {
	if !spec.IsName(name) {
		return errors.New("use at most 50 lower-case letters, digits and inner hyphens, beginning with a letter")
	}
	if reason, reserved := reservedNames[name]; reserved {
		return fmt.Errorf("/etc/ram/%s: choose another name", reason)
	}
	if o.directory.has(name) {
		return fmt.Errorf("the directory already has a cluster %s: choose another name", name)
	}
	o.Name = name
	return nil
}

// nodeNames limits the number of hosts.
const nodeNames = "abcdefghijklmnopqrstuvwxyz"

func (o *options) setHosts(answer string) error {
	hosts := splitList(answer)
	if len(hosts) == 0 || len(hosts) > len(nodeNames) {
		return fmt.Errorf("list one host, or 3 to %d separated by commas", len(nodeNames))
	}
	if len(hosts) == 2 {
		return errors.New("two hosts cannot fail over, because neither is a majority: list one host, or at least three")
	}
	for i, host := range hosts {
		if slices.ContainsFunc(hosts[:i], func(other string) bool { return strings.EqualFold(other, host) }) {
			return fmt.Errorf("%s is listed twice: each node needs its own host", host)
		}
	}
	// Only a cluster on one machine can use loopback addresses.
	loopback := slices.IndexFunc(hosts, isLoopback)
	hasRemote := slices.ContainsFunc(hosts, func(host string) bool { return !isLoopback(host) })
	if loopback >= 0 && hasRemote {
		return fmt.Errorf("the other hosts cannot reach %s: give the address that it has in their network", hosts[loopback])
	}
	o.hosts = hosts
	return nil
}

// isLoopback reports whether a name or an address always leads to the machine that uses it. See RFC 6761, section 6.3.
func isLoopback(host string) bool {
	if address, err := netip.ParseAddr(host); err == nil {
		return address.IsLoopback()
	}
	name := strings.ToLower(strings.TrimSuffix(host, "."))
	return name == "localhost" || strings.HasSuffix(name, ".localhost")
}

func (o *options) setZones(answer string) error {
	o.zones = splitList(answer)
	if len(o.zones) != len(o.hosts) {
		return fmt.Errorf("list one zone for each of the %d hosts, in the same order", len(o.hosts))
	}
	return nil
}

func (o *options) setClients(answer string) error {
	o.clients = nil
	for _, text := range splitList(answer) {
		network, err := netip.ParsePrefix(text)
		if address, addressErr := netip.ParseAddr(text); addressErr == nil {
			network, err = address.Prefix(address.BitLen())
		}
		if err != nil {
			return fmt.Errorf("%q is not an IP address or a network such as 10.0.0.0/16", text)
		}
		o.clients = append(o.clients, network.Masked())
	}
	if len(o.clients) == 0 {
		return errors.New("list at least one network")
	}
	return nil
}

func (o *options) setLocale(locale string) error {
	o.Locale = locale
	return nil
}

func (o *options) setTimeZone(name string) error {
	// Go takes "Local" for the zone of this machine, and PostgreSQL has no such name.
	if _, err := time.LoadLocation(name); err != nil || name == "Local" {
		return fmt.Errorf("%q is not a time zone: give a name such as Europe/Stockholm", name)
	}
	o.TimeZone = name
	return nil
}

func (o *options) setEndpoint(answer string) error {
	o.Endpoint = &spec.Endpoint{}
	var addresses []string
	for _, host := range splitList(answer) {
		if _, err := netip.ParseAddr(host); err == nil {
			addresses = append(addresses, host)
		} else {
			o.Endpoint.Names = append(o.Endpoint.Names, host)
		}
	}
	// Nothing that init sets up would lead a name without an address to the primary.
	if len(addresses) != 1 {
		return errors.New("list one IP address, and any names for it")
	}
	o.Endpoint.Address = addresses[0]
	for _, host := range splitList(answer) {
		if other := o.directory.clusterAt(host); other != "" {
			return fmt.Errorf("cluster %s uses %s: choose another", other, host)
		}
	}
	return nil
}

func (o *options) setBackupURL(url string) error {
	if other := o.directory.clusterWithRepository(url); other != "" {
		return fmt.Errorf("cluster %s has its backups there: choose another directory or prefix", other)
	}
	o.BackupURL = url
	return nil
}

func (o options) usesBucket() bool { return !strings.HasPrefix(o.BackupURL, "file:") }

func (o *options) copyEnvironment(names string, lookupEnv func(string) (string, bool)) error {
	o.Environment = map[string]string{}
	for i, name := range splitList(names) {
		value, found := lookupEnv(name)
		if !found {
			// The name is not quoted, because the user may have typed the secret itself.
			return fmt.Errorf("variable %d of the list is not set: export it, and give only its name", i+1)
		}
		o.Environment[name] = value
	}
	return nil
}

// splitList splits text at commas and spaces.
func splitList(text string) []string { return strings.Fields(strings.ReplaceAll(text, ",", " ")) }

func parseCount(into *int, text string) error {
	n, err := strconv.Atoi(text)
	if err != nil || n < 1 {
		return fmt.Errorf("%q is not a positive whole number", text)
	}
	*into = n
	return nil
}

// Smaller sizes are probably numbers without their unit.
const (
	minMemory = 256 * pg.MB
	minDisk   = 2 * pg.GB
)

func parseSize(into *pg.Bytes, text string, least pg.Bytes) error {
	size, err := pg.ParseBytes(text)
	if err != nil {
		return err
	}
	if size < least {
		return fmt.Errorf("%s is too small: give at least %s, with the unit", size, least)
	}
	*into = size
	return nil
}

// Database returns the name of the application's database. It has no hyphens, which SQL would have to quote.
func (o options) Database() string { return strings.ReplaceAll(o.Name, "-", "_") }

// Nodes returns a node for each host, with its name, host and zone.
func (o options) Nodes() []spec.Node {
	var nodes []spec.Node
	for i, host := range o.hosts {
		name := nodeNames[i : i+1]
		zone := "host-" + name
		if len(o.zones) > 0 {
			zone = o.zones[i]
		}
		nodes = append(nodes, spec.Node{Name: name, Host: host, Zone: zone})
	}
	return nodes
}

// OwnPorts returns the ports of all nodes, or nil if they have the default ones.
func (o options) OwnPorts() *spec.Ports {
	if ports := o.directory.freePorts(o.hosts); ports != defaultPorts() {
		return &ports
	}
	return nil
}

// hbaKeywords have a special meaning in the database field of pg_hba.conf, unless they are quoted.
//
// See https://www.postgresql.org/docs/current/auth-pg-hba-conf.html.
var hbaKeywords = []string{"all", "replication", "samegroup", "samerole", "sameuser"}

// HBA returns the lines of pg_hba.conf that admit the application.
func (o options) HBA() []string {
	database := o.Database()
	if slices.Contains(hbaKeywords, database) {
		database = strconv.Quote(database)
	}
	var lines []string
	for _, network := range o.clients {
		lines = append(lines, fmt.Sprintf("hostssl %s app %s scram-sha-256", database, network))
	}
	return lines
}

// SlotLimit returns max_slot_wal_keep_size.
func (o options) SlotLimit() pg.Bytes { return roundDown(o.disk / 4) }

// largeDisk is the smallest disk whose standbys are cloned from backups. pg_basebackup needs over an hour for half of it
// at 1 Gbit/s.
const largeDisk = 1000 * pg.GB

// ClonesFromBackup reports whether the spec sets clone_from. Until a backup exists, ram still clones from a server.
func (o options) ClonesFromBackup() bool { return o.disk >= largeDisk }

// maxTempLimit is below the maximum of temp_file_limit, which is 2^31 - 1 kB.
const maxTempLimit = 2000 * pg.GB

// TempLimit returns temp_file_limit.
func (o options) TempLimit() pg.Bytes { return min(roundDown(o.disk/10), maxTempLimit) }

// roundDown returns a size in whole gigabytes, or in whole megabytes if it is smaller than one.
func roundDown(size pg.Bytes) pg.Bytes {
	if size < pg.GB {
		return size - size%pg.MB
	}
	return size - size%pg.GB
}
