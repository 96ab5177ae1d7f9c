package hclspec

import (
	"maps"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/hashicorp/hcl/v2"
	"github.com/hashicorp/hcl/v2/hclsyntax"
	"github.com/hashicorp/hcl/v2/hclwrite"
	"github.com/zclconf/go-cty/cty"

	"github.com/ramhq/ram/spec"
)

// Encode returns the HCL text of a spec, for which Parse returns an equal cluster. Default values are omitted. The
// output is deterministic.
//
// A value that is marked as sensitive, or is a placeholder, is written as a sensitive variable without a default.
func Encode(c *spec.Cluster) []byte {
	f := hclwrite.NewEmptyFile()
	c = declareSensitive(f.Body(), c)
	w := writer{f.Body().AppendNewBlock("cluster", []string{c.Name}).Body()}
	defaults := spec.NewCluster(c.Name)
	defaults.Nodes, defaults.Replication.Mode = c.Nodes, c.Replication.Mode
	defaults.SetDefaultSyncStandbys()

	if c.Source != nil {
		encodeSource(w.block("source", spec.SourceGit), *c.Source, spec.NewSource())
	}
	encodePostgres(w.block("postgres"), c.Postgres, defaults.Postgres)
	for i, n := range c.Nodes {
		encodeNode(w.block("node", n.Name), n, spec.NewNode(n.Name, i+1))
	}
	defaults.Replication.Mode = spec.NewCluster(c.Name).Replication.Mode
	if c.Replication != defaults.Replication {
		encodeReplication(w.block("replication"), c.Replication, defaults.Replication)
	}
	if c.Failover != defaults.Failover {
		encodeFailover(w.block("failover"), c.Failover, defaults.Failover)
	}
	if c.API != nil {
		encodeAPI(w.block("api"), *c.API, spec.NewAPI())
	}
	if c.Pooler != nil {
		encodePooler(w.block("pooler"), *c.Pooler, spec.NewPooler())
	}
	for _, s := range c.Slots {
		slot := w.block("slot", s.Name)
		slot.textUnlessDefault("plugin", s.Plugin, "")
		slot.textUnlessDefault("database", s.Database, "")
	}
	encodeObjects(w, c)
	for _, r := range c.Repositories {
		encodeRepository(w.block("repository", r.Name), r, spec.NewRepository(r.Name))
	}
	if c.Archive != nil {
		w.block("archive").text("repository", c.Archive.Repository)
	}
	for _, b := range c.Backups {
		encodeBackup(w.block("backup", b.Name), b, spec.NewBackup(b.Name))
	}
	if c.Bootstrap != nil {
		encodeBootstrap(w.block("bootstrap"), c.Bootstrap)
	}
	for _, n := range c.Notify {
		encodeNotify(w.block("notify", n.Name), n, spec.NewNotify(n.Name))
	}
	for _, window := range c.MaintenanceWindows {
		encodeWindow(w.block("maintenance_window", window.Name), window, spec.NewMaintenanceWindow(window.Name))
	}
	if c.Drift != nil {
		encodeDrift(w.block("drift"), *c.Drift)
	}
	if !slices.Equal(c.Protect, defaults.Protect) {
		w.body.AppendNewline()
		w.strings("protect", c.Protect)
	}
	if c.ReleaseTo != "" {
		w.body.AppendNewline()
		w.text("release_to", c.ReleaseTo)
	}
	return hclwrite.Format(f.Bytes())
}

// variablePrefix, followed by the name of a variable, is the value that declareSensitive leaves in the spec.
const variablePrefix = spec.SealedPrefix + "var."

var notIdentifier = regexp.MustCompile(`[^a-z0-9_-]+`)

// declareSensitive writes a variable block for each sensitive value, and returns the spec with references to them.
func declareSensitive(body *hclwrite.Body, c *spec.Cluster) *spec.Cluster {
	declared := map[string]bool{}
	return c.MapValues(func(v spec.Value) spec.Value {
		if !v.Marked && !spec.IsPlaceholder(v.Text) {
			return v
		}
		name := strings.TrimSuffix(notIdentifier.ReplaceAllString(v.Path, "_"), "_")
		for declared[name] { // a.b_c and a_b.c
			name += "_"
		}
		declared[name] = true
		body.AppendNewBlock("variable", []string{name}).Body().SetAttributeValue("sensitive", cty.True)
		body.AppendNewline()
		v.Text = variablePrefix + name
		return v
	})
}

// expression returns the tokens of an element of a list or map: the reference that text stands for, or literal.
func expression(text string, literal cty.Value) hclwrite.Tokens {
	if name, ok := strings.CutPrefix(text, variablePrefix); ok {
		return hclwrite.TokensForTraversal(hcl.Traversal{hcl.TraverseRoot{Name: "var"}, hcl.TraverseAttr{Name: name}})
	}
	return hclwrite.TokensForValue(literal)
}

// writer writes the content of one block.
type writer struct{ body *hclwrite.Body }

func (w writer) block(kind string, labels ...string) writer {
	if len(w.body.Attributes())+len(w.body.Blocks()) > 0 {
		w.body.AppendNewline()
	}
	return writer{w.body.AppendNewBlock(kind, labels).Body()}
}

func (w writer) value(name string, v cty.Value) { w.body.SetAttributeValue(name, v) }

func (w writer) text(name, value string) { w.value(name, cty.StringVal(value)) }

func (w writer) textUnlessDefault(name, value, byDefault string) {
	if value != byDefault {
		w.text(name, value)
	}
}

func (w writer) integer(name string, value int) { w.value(name, cty.NumberIntVal(int64(value))) }

func (w writer) integerUnlessDefault(name string, value, byDefault int) {
	if value != byDefault {
		w.integer(name, value)
	}
}

func (w writer) booleanUnlessDefault(name string, value, byDefault bool) {
	if value != byDefault {
		w.value(name, cty.BoolVal(value))
	}
}

// strings writes a list, on one line if it is short, otherwise with one element per line.
func (w writer) strings(name string, list []string) {
	values := make([]hclwrite.Tokens, len(list))
	length := 0
	for i, text := range list {
		values[i] = expression(text, cty.StringVal(text))
		length += len(text)
	}
	if length < 60 {
		w.body.SetAttributeRaw(name, hclwrite.TokensForTuple(values))
		return
	}
	tokens := hclwrite.Tokens{
		{Type: hclsyntax.TokenOBrack, Bytes: []byte("[")},
		{Type: hclsyntax.TokenNewline, Bytes: []byte("\n")},
	}
	for _, v := range values {
		tokens = append(tokens, v...)
		tokens = append(tokens,
			&hclwrite.Token{Type: hclsyntax.TokenComma, Bytes: []byte(",")},
			&hclwrite.Token{Type: hclsyntax.TokenNewline, Bytes: []byte("\n")})
	}
	tokens = append(tokens, &hclwrite.Token{Type: hclsyntax.TokenCBrack, Bytes: []byte("]")})
	w.body.SetAttributeRaw(name, tokens)
}

// table writes a map, sorted by key. Keys with dots are quoted.
func (w writer) table(name string, table map[string]string) {
	if len(table) == 0 {
		return
	}
	var items []hclwrite.ObjectAttrTokens
	for _, key := range slices.Sorted(maps.Keys(table)) {
		keyTokens := hclwrite.TokensForValue(cty.StringVal(key))
		if hclsyntax.ValidIdentifier(key) {
			keyTokens = hclwrite.TokensForIdentifier(key)
		}
		items = append(items, hclwrite.ObjectAttrTokens{Name: keyTokens, Value: expression(table[key], asWritten(table[key]))})
	}
	w.body.SetAttributeRaw(name, hclwrite.TokensForObject(items))
}

// asWritten returns a map value in its conventional form, in which integers are unquoted.
func asWritten(text string) cty.Value {
	if n, err := strconv.ParseInt(text, 10, 32); err == nil && strconv.FormatInt(n, 10) == text {
		return cty.NumberIntVal(n)
	}
	return cty.StringVal(text)
}

func encodePostgres(w writer, p, defaults spec.Postgres) {
	w.integer("version", p.Version)
	w.textUnlessDefault("bin_dir", p.BinDir, defaults.BinDir)
	w.textUnlessDefault("user", p.User, defaults.User)
	w.textUnlessDefault("tls", p.TLS, defaults.TLS)
	w.textUnlessDefault("rollback_window", p.RollbackWindow.String(), defaults.RollbackWindow.String())
	w.textUnlessDefault("tls_ca_file", p.TLSCAFile, defaults.TLSCAFile)
	w.table("parameters", p.Parameters)
	if len(p.HBA) > 0 {
		w.strings("hba", p.HBA)
	}
	w.booleanUnlessDefault("hba_first", p.HBAFirst, defaults.HBAFirst)
	if len(p.Ident) > 0 {
		w.strings("ident", p.Ident)
	}
}

func encodeNode(w writer, n, defaults spec.Node) {
	w.integerUnlessDefault("id", n.ID, defaults.ID)
	w.text("host", n.Host)
	w.textUnlessDefault("zone", n.Zone, defaults.Zone)
	w.integerUnlessDefault("priority", n.Priority, defaults.Priority)
	w.textUnlessDefault("data_dir", n.DataDir, defaults.DataDir)
	w.textUnlessDefault("min_free_space", n.MinFreeSpace.String(), defaults.MinFreeSpace.String())
	w.booleanUnlessDefault("witness", n.Witness, defaults.Witness)
	w.table("parameters", n.Parameters)
	w.table("tags", n.Tags)
	if n.Ports != defaults.Ports {
		ports := w.block("ports")
		ports.integerUnlessDefault("postgres", n.Ports.Postgres, defaults.Ports.Postgres)
		ports.integerUnlessDefault("api", n.Ports.API, defaults.Ports.API)
		ports.integerUnlessDefault("raft", n.Ports.Raft, defaults.Ports.Raft)
		ports.integerUnlessDefault("metrics", n.Ports.Metrics, defaults.Ports.Metrics)
		ports.integerUnlessDefault("sql", n.Ports.SQL, defaults.Ports.SQL)
		ports.integerUnlessDefault("health", n.Ports.Health, defaults.Ports.Health)
	}
}

func encodeReplication(w writer, r, defaults spec.Replication) {
	w.textUnlessDefault("mode", string(r.Mode), string(defaults.Mode))
	w.integerUnlessDefault("sync_standbys", r.SyncStandbys, defaults.SyncStandbys)
	w.textUnlessDefault("on_standby_loss", string(r.OnStandbyLoss), string(defaults.OnStandbyLoss))
	w.textUnlessDefault("max_lag", r.MaxLag.String(), defaults.MaxLag.String())
	w.booleanUnlessDefault("drop_undeclared_slots", r.DropUndeclaredSlots, defaults.DropUndeclaredSlots)
}

func encodeFailover(w writer, f, defaults spec.Failover) {
	w.booleanUnlessDefault("automatic", f.Automatic, defaults.Automatic)
	w.textUnlessDefault("detect", f.Detect.String(), defaults.Detect.String())
	w.textUnlessDefault("lease", f.Lease.String(), defaults.Lease.String())
	w.textUnlessDefault("restart_timeout", f.RestartTimeout.String(), defaults.RestartTimeout.String())
}

func encodeAPI(w writer, a, defaults spec.API) {
	if len(a.Allow) > 0 {
		w.strings("allow", a.Allow)
	}
	if len(a.Block) > 0 {
		w.strings("block", a.Block)
	}
	w.integerUnlessDefault("rate_limit", a.RateLimit, defaults.RateLimit)
	w.integerUnlessDefault("max_connections", a.MaxConnections, defaults.MaxConnections)
	w.textUnlessDefault("tls_cert_file", a.TLSCertFile, "")
	w.textUnlessDefault("tls_key_file", a.TLSKeyFile, "")
}

func encodePooler(w writer, p, defaults spec.Pooler) {
	w.integer("port", p.Port)
	w.integerUnlessDefault("read_port", p.ReadPort, defaults.ReadPort)
	w.textUnlessDefault("max_lag", p.MaxLag.String(), defaults.MaxLag.String())
	w.textUnlessDefault("mode", string(p.Mode), string(defaults.Mode))
	w.integerUnlessDefault("max_client_conn", p.MaxClientConn, defaults.MaxClientConn)
	w.integerUnlessDefault("pool_size", p.PoolSize, defaults.PoolSize)
	w.textUnlessDefault("hold_timeout", p.HoldTimeout.String(), defaults.HoldTimeout.String())
	w.textUnlessDefault("hold_timeout_action", string(p.HoldTimeoutAction), string(defaults.HoldTimeoutAction))
	if p.Hook != nil {
		hook := w.block("hook")
		hook.strings("hold", p.Hook.Hold)
		hook.strings("resume", p.Hook.Resume)
	}
}

func encodeRepository(w writer, r, defaults spec.Repository) {
	w.text("url", r.URL)
	w.textUnlessDefault("compression", r.Compression, defaults.Compression)
	w.textUnlessDefault("storage_class", r.StorageClass, "")
	w.textUnlessDefault("wal_storage_class", r.WALStorageClass, "")
	w.textUnlessDefault("as_of", r.AsOf, "")
	if r.ObjectLock != nil {
		lock := w.block("object_lock")
		lock.text("mode", r.ObjectLock.Mode)
		lock.integer("days", r.ObjectLock.Days)
	}
	if r.Encryption != nil {
		encryption := w.block("encryption")
		encryption.text("key_file", r.Encryption.KeyFile)
		encryption.booleanUnlessDefault("allow_unauthenticated", r.Encryption.AllowUnauthenticated, false)
	}
}

func encodeBackup(w writer, b, defaults spec.Backup) {
	w.text("repository", b.Repository)
	w.text("schedule", b.Schedule)
	w.textUnlessDefault("timezone", b.Timezone, defaults.Timezone)
	w.textUnlessDefault("from", b.From, defaults.From)
	w.textUnlessDefault("max_rate", b.MaxRate.String(), defaults.MaxRate.String())
	if b.Keep != defaults.Keep {
		keep := w.block("keep")
		for i, a := range b.Keep.Attributes() {
			keep.integerUnlessDefault(a.Name, *a.Value, *defaults.Keep.Attributes()[i].Value)
		}
	}
	if b.Verify != nil {
		w.block("verify").text("schedule", b.Verify.Schedule)
	}
}

func encodeWindow(w writer, window, defaults spec.MaintenanceWindow) {
	w.text("schedule", window.Schedule)
	w.text("duration", window.Duration.String())
	w.textUnlessDefault("timezone", window.Timezone, defaults.Timezone)
}

func encodeDrift(w writer, d spec.Drift) {
	if len(d.Report) > 0 {
		w.strings("report", d.Report)
	}
	if len(d.Ignore) > 0 {
		w.strings("ignore", d.Ignore)
	}
}

func encodeBootstrap(w writer, b *spec.Bootstrap) {
	if b.Restore != nil {
		defaults := spec.NewRestore()
		restore := w.block("restore")
		restore.text("repository", b.Restore.Repository)
		restore.textUnlessDefault("backup", b.Restore.Backup, defaults.Backup)
		restore.textUnlessDefault("target_time", b.Restore.TargetTime, defaults.TargetTime)
		restore.booleanUnlessDefault("if_exists", b.Restore.IfExists, false)
	}
	if b.Existing != nil {
		existing := w.block("existing")
		existing.text("system_identifier", b.Existing.SystemIdentifier)
		existing.textUnlessDefault("superuser", b.Existing.Superuser, spec.NewExisting().Superuser)
		existing.textUnlessDefault("switchover_to", b.Existing.SwitchoverTo, "")
	}
}

func encodeNotify(w writer, n, defaults spec.Notify) {
	w.textUnlessDefault("url", n.URL, "")
	w.textUnlessDefault("url_file", n.URLFile, "")
	w.textUnlessDefault("format", n.Format, defaults.Format)
	w.textUnlessDefault("token_file", n.TokenFile, "")
	if len(n.Command) > 0 {
		w.strings("command", n.Command)
	}
	if !slices.Equal(n.Events, defaults.Events) {
		w.strings("events", n.Events)
	}
}
