package specimport

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"go.yaml.in/yaml/v3"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/spec"
)

// File is a Patroni configuration file.
type File struct {
	Name string
	Text []byte
}

// Patroni is the input for importing a Patroni cluster.
type Patroni struct {
	// Members holds one configuration file per host.
	Members []File
	// Dynamic is the output of patronictl show-config. If it is nil, Patroni is queried. If Patroni does not respond,
	// bootstrap.dcs from a member's file is used, if present.
	Dynamic *File
	// ReadFile reads a file on this host. The host need not be a member of the Patroni cluster.
	ReadFile func(path string) ([]byte, error)
	// Transport connects to Patroni's REST API. If it is nil, neither the API nor the servers are queried.
	Transport *http.Transport
}

// memberConfig is the relevant subset of a member's configuration file.
type memberConfig struct {
	file     File
	Scope    string     `yaml:"scope"`
	Name     string     `yaml:"name"`
	REST     restConfig `yaml:"restapi"`
	CTL      ctlConfig  `yaml:"ctl"`
	Watchdog struct {
		Mode yaml.Node `yaml:"mode"`
	} `yaml:"watchdog"`
	Bootstrap struct {
		DCS yaml.Node `yaml:"dcs"`
		HBA yaml.Node `yaml:"pg_hba"`
	} `yaml:"bootstrap"`
	PostgreSQL struct {
		Listen         string    `yaml:"listen"`
		ConnectAddress string    `yaml:"connect_address"`
		DataDir        string    `yaml:"data_dir"`
		ConfigDir      string    `yaml:"config_dir"`
		BinDir         string    `yaml:"bin_dir"`
		Parameters     yaml.Node `yaml:"parameters"`
		HBA            yaml.Node `yaml:"pg_hba"`
		Ident          yaml.Node `yaml:"pg_ident"`
		Authentication struct {
			Superuser map[string]string `yaml:"superuser"`
		} `yaml:"authentication"`
		Callbacks      yaml.Node `yaml:"callbacks"`
		PrePromote     yaml.Node `yaml:"pre_promote"`
		BeforeStop     yaml.Node `yaml:"before_stop"`
		ReplicaMethods yaml.Node `yaml:"create_replica_methods"`
		RecoveryConf   yaml.Node `yaml:"recovery_conf"`
	} `yaml:"postgresql"`
	Tags map[string]yaml.Node `yaml:"tags"`
}

// dynamicConfig is Patroni's dynamic configuration, which all members share.
type dynamicConfig struct {
	MaximumLag       *int64 `yaml:"maximum_lag_on_failover"`
	SynchronousMode  string `yaml:"synchronous_mode"`
	Strict           bool   `yaml:"synchronous_mode_strict"`
	SynchronousNodes int    `yaml:"synchronous_node_count"`
	PostgreSQL       struct {
		Parameters yaml.Node `yaml:"parameters"`
		HBA        yaml.Node `yaml:"pg_hba"`
		Ident      yaml.Node `yaml:"pg_ident"`
	} `yaml:"postgresql"`
	Slots map[string]struct {
		Type     string `yaml:"type"`
		Plugin   string `yaml:"plugin"`
		Database string `yaml:"database"`
	} `yaml:"slots"`
	StandbyCluster yaml.Node `yaml:"standby_cluster"`
}

// FromPatroni generates a spec from Patroni's files, its REST API and the running servers. version is the PostgreSQL
// major version to use if no server responds. If version is zero, it is read from the local data directory. FromPatroni
// returns an error if a file is invalid, the files belong to different clusters, or the version cannot be determined.
func FromPatroni(ctx context.Context, p Patroni, version int, name string) (Draft, error) {
	members, err := p.parse()
	if err != nil {
		return Draft{}, err
	}
	api := p.queryAPI(ctx, members)
	shared, file, err := p.shared(members, api)
	if err != nil {
		return Draft{}, err
	}
	f, err := p.findServers(ctx, members, api)
	if err != nil {
		return Draft{}, err
	}
	if len(f.servers) == 0 {
		f.remarks = []string{"Generated from Patroni's files, because no server responded."}
		for _, c := range members {
			s, err := p.member(c, shared, file, version)
			if err != nil {
				return Draft{}, err
			}
			f.servers = append(f.servers, s)
		}
	}
	// Neither --dynamic nor the API has provided the dynamic configuration.
	if file == members[0].file.Name {
		f.remarks = append(f.remarks, "The dynamic configuration is taken from bootstrap.dcs. "+
			"For the current values, pass the output of patronictl show-config with --dynamic.")
	}
	f.replication, f.replicationComment = shared.replication()
	f.addPatroni(members, api, shared, file)
	return f.draft(name)
}

// parse reads the members' files, which must belong to one cluster.
func (p Patroni) parse() ([]memberConfig, error) {
	members := make([]memberConfig, len(p.Members))
	for i, file := range p.Members {
		c := &members[i]
		if err := decode(file, c); err != nil {
			return nil, err
		}
		c.file = file
		switch first := members[0]; {
		case c.Scope == "" || c.PostgreSQL.DataDir == "":
			return nil, fmt.Errorf("%s has no scope or no postgresql.data_dir: specify Patroni's configuration file, "+
				"such as /etc/patroni/config.yml", file.Name)
		case c.Scope != first.Scope:
			return nil, fmt.Errorf("%s belongs to cluster %q, but %s to %q: specify the files of one cluster",
				file.Name, c.Scope, first.file.Name, first.Scope)
		}
	}
	return members, nil
}

// shared returns the dynamic configuration and the name of its source file.
func (p Patroni) shared(members []memberConfig, api apiResponses) (shared dynamicConfig, file string, err error) {
	from := p.Dynamic
	if from == nil {
		from = api.config
	}
	if from != nil {
		err = decode(*from, &shared)
		return shared, from.Name, err
	}
	first := members[0]
	if dcs := first.Bootstrap.DCS; !dcs.IsZero() {
		if err := dcs.Decode(&shared); err != nil {
			return shared, "", fmt.Errorf("%s: bootstrap.dcs: %w", first.file.Name, err)
		}
	}
	return shared, first.file.Name, nil
}

func decode(file File, into any) error {
	err := yaml.NewDecoder(bytes.NewReader(file.Text)).Decode(into)
	if err != nil && !errors.Is(err, io.EOF) {
		return fmt.Errorf("%s: %w", file.Name, err)
	}
	return nil
}

// member returns the description of one server, based only on the configuration files.
func (p Patroni) member(c memberConfig, shared dynamicConfig, sharedName string, version int) (*server, error) {
	file, local := c.file, c.PostgreSQL
	s := &server{
		dataDir: local.DataDir, binDir: local.BinDir, superuser: cmp.Or(local.Authentication.Superuser["username"], pg.Superuser),
		major: version, settings: map[string]setting{}, priority: spec.DefaultPriority,
	}
	at := c.address()
	s.host, s.port = at.host, at.port
	isLocalMember := p.hasDataOf(c)
	if isLocalMember {
		p.readData(s)
	}
	if s.major == 0 {
		return nil, fmt.Errorf("%s does not specify the PostgreSQL version: set it with --postgres-version", file.Name)
	}
	for name, value := range defaults(s.major) {
		s.settings[name] = setting{defaultValue: value, value: value}
	}
	set := func(name, value, source string) {
		if known, _ := pg.LookupSetting(name, s.major); known.Type == pg.SettingBool {
			value = known.Normalize(value) // YAML has true and false
		}
		s.settings[name] = setting{value: value, defaultValue: s.settings[name].defaultValue, set: true, source: source}
	}
	// Later calls take precedence. Patroni keeps this default, which PostgreSQL 19 has raised.
	set("max_locks_per_transaction", "64", "Patroni's default")
	eachPair(shared.PostgreSQL.Parameters, func(name, value string, line int) { set(name, value, fileLine(sharedName, line)) })
	eachPair(local.Parameters, func(name, value string, line int) {
		if !slices.Contains(sharedOnly, name) { // Patroni ignores these parameters in a member's file
			set(name, value, fileLine(file.Name, line))
		}
	})
	addresses, _ := c.listens()
	set("listen_addresses", addresses, file.Name)
	set("port", strconv.Itoa(s.port), file.Name)
	set("cluster_name", c.Scope, file.Name)
	s.hba = firstList(namedNode{file.Name, local.HBA}, namedNode{sharedName, shared.PostgreSQL.HBA})
	if len(s.hba) == 0 && isLocalMember { // Patroni does not manage the file
		s.hba = p.readHBAFile(filepath.Join(cmp.Or(local.ConfigDir, local.DataDir), "pg_hba.conf"))
	}
	if len(s.hba) == 0 {
		s.hba = firstList(namedNode{file.Name, c.Bootstrap.HBA})
	}
	s.ident = firstList(namedNode{file.Name, local.Ident}, namedNode{sharedName, shared.PostgreSQL.Ident})
	return s, nil
}

// sharedOnly lists the parameters that Patroni takes only from the dynamic configuration. Patroni's defaults for them
// match the defaults of PostgreSQL 18.
var sharedOnly = []string{
	"max_connections", "max_locks_per_transaction", "max_worker_processes", "max_prepared_transactions", "wal_level",
	"track_commit_timestamp",
	"max_wal_senders", "max_replication_slots", "wal_log_hints",
}

// defaults returns PostgreSQL's defaults for the parameters that ram or Patroni sets. A test compares these values with
// the defaults of a real server.
func defaults(major int) map[string]string {
	values := map[string]string{
		"wal_buffers": "-1", "wal_retrieve_retry_interval": "5s", "wal_receiver_timeout": "60s",
		"authentication_timeout": "60s",
		"tcp_keepalives_idle":    "0", "tcp_keepalives_interval": "0", "tcp_keepalives_count": "0",
		"password_encryption": "scram-sha-256",
		"max_connections":     "100", "max_locks_per_transaction": "64", "max_worker_processes": "8", "max_prepared_transactions": "0",
		"wal_level": "replica", "track_commit_timestamp": "off", "max_wal_senders": "10", "max_replication_slots": "10",
	}
	if major < 14 {
		values["password_encryption"] = "md5"
	}
	if major > 18 {
		values["max_locks_per_transaction"] = "128"
	}
	return values
}

// eachPair calls f for each entry of a map, with its line.
func eachPair(table yaml.Node, f func(name, value string, line int)) {
	for i := 0; i+1 < len(table.Content); i += 2 {
		key, value := table.Content[i], table.Content[i+1]
		for value.Kind == yaml.AliasNode {
			value = value.Alias
		}
		if value.Kind == yaml.ScalarNode && value.Tag != "!!null" {
			f(strings.ToLower(key.Value), value.Value, key.Line)
		}
	}
}

type namedNode struct {
	file string
	list yaml.Node
}

// firstList returns the lines of the first list that is not empty.
func firstList(lists ...namedNode) (lines []hbaLine) {
	for _, from := range lists {
		for _, line := range from.list.Content {
			if line.Kind == yaml.ScalarNode {
				lines = append(lines, hbaLine{text: strings.Join(strings.Fields(line.Value), " "), source: fileLine(from.file, line.Line)})
			}
		}
		if len(lines) > 0 {
			break
		}
	}
	return lines
}

// readHBAFile returns the lines of a pg_hba.conf on this host.
func (p Patroni) readHBAFile(path string) []hbaLine {
	text, err := p.ReadFile(path)
	if err != nil {
		return nil
	}
	return linesOf(string(text), path)
}

// hasDataOf reports whether a member's data directory is on this host. An unrelated server may use the same path, so
// hasDataOf checks the cluster name in the command line that last started the server.
func (p Patroni) hasDataOf(c memberConfig) bool {
	if p.ReadFile == nil {
		return false
	}
	command, err := p.ReadFile(filepath.Join(c.PostgreSQL.DataDir, "postmaster.opts"))
	return err == nil && strings.Contains(string(command), `"--cluster_name=`+c.Scope+`"`)
}

// readData reads the version and the system identifier from the data directory, which is on this host.
func (p Patroni) readData(s *server) {
	if text, err := p.ReadFile(filepath.Join(s.dataDir, "PG_VERSION")); err == nil && s.major == 0 {
		s.major, _ = strconv.Atoi(strings.TrimSpace(string(text)))
	}
	if content, err := p.ReadFile(filepath.Join(s.dataDir, "global", "pg_control")); err == nil {
		if control, err := pg.ParseControlData(content); err == nil {
			s.systemID = control.SystemID.String()
		}
	}
}

// replication returns the replication settings and a comment that explains them.
func (c dynamicConfig) replication() (*spec.Replication, string) {
	r := spec.NewCluster("x").Replication
	if !slices.Contains([]string{"true", "on", "yes", "quorum"}, strings.ToLower(c.SynchronousMode)) {
		r.Mode, r.MaxLag = spec.ModeAsync, pg.MB // Patroni's default
		if c.MaximumLag != nil {
			r.MaxLag = pg.Bytes(*c.MaximumLag)
		}
		return &r, "Replication is currently asynchronous, because synchronous_mode is off. " +
			"Without this block it would be synchronous, and a failover would lose no acknowledged write."
	}
	r.SyncStandbys, r.OnStandbyLoss = max(1, c.SynchronousNodes), spec.OnStandbyLossDegrade
	if c.Strict {
		r.OnStandbyLoss = spec.OnStandbyLossWait
	}
	return &r, fmt.Sprintf("From synchronous_mode and synchronous_mode_strict = %t.", c.Strict)
}
