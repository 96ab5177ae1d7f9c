package spec

import (
	"maps"
	"regexp"
	"slices"
	"strings"
)

// Mask is shown in place of a sensitive value.
const Mask = "(sensitive)"

// SealedPrefix begins a sensitive value that the cluster has encrypted. The ciphertext and ")" follow it.
const SealedPrefix = "(sensitive:"

// IsPlaceholder reports whether text is Mask or a sealed value.
func IsPlaceholder(text string) bool { return text == Mask || strings.HasPrefix(text, SealedPrefix) }

// Value is one value of a spec that is allowed to be sensitive: a parameter, or a line of hba or ident.
type Value struct {
	// Path locates the value as Problem.Path does, in lower case: "node.a.parameters.timezone", "postgres.hba[2]".
	Path string
	// Name is the parameter's name in lower case, or HBAValue or IdentValue.
	Name string
	Text string
	// Marked is set if Cluster.Sensitive lists Path.
	Marked bool
}

// The Value.Name of the lines of pg_hba.conf and pg_ident.conf. PostgreSQL has no parameters with these names.
const (
	HBAValue   = "hba"
	IdentValue = "ident"
)

// Sensitive reports whether the value must not be shown: it is marked, or it looks like a secret.
func (v Value) Sensitive() bool {
	return v.Marked || IsPlaceholder(v.Text) || LooksSecret(v.Name, v.Text)
}

// MapValues returns the spec with the Text and Marked that f returns for each Value. It does not modify c, and returns
// c itself if c is nil or f changes nothing.
//
// This is the only list of the attributes that can be sensitive. An attribute that is added here is masked in plans
// and sealed in the API, and the spec language accepts sensitive variables for it.
func (c *Cluster) MapValues(f func(Value) Value) *Cluster {
	if c == nil {
		return nil
	}
	marked := make(map[string]bool, len(c.Sensitive))
	for _, path := range c.Sensitive {
		marked[path] = true
	}
	next, changed := *c, false
	next.Sensitive = nil
	visit := func(path, name, text string) string {
		before := Value{Path: path, Name: name, Text: text, Marked: marked[path]}
		after := f(before)
		changed = changed || after != before
		if after.Marked {
			next.Sensitive = append(next.Sensitive, path)
		}
		return after.Text
	}
	parameters := func(block string, values map[string]string) map[string]string {
		values = maps.Clone(values)
		for _, name := range slices.Sorted(maps.Keys(values)) {
			lower := strings.ToLower(name)
			values[name] = visit(block+".parameters."+lower, lower, values[name])
		}
		return values
	}
	lines := func(name string, values []string) []string {
		values = slices.Clone(values)
		for i, line := range values {
			values[i] = visit(indexPath("postgres."+name, i), name, line)
		}
		return values
	}
	next.Postgres.Parameters = parameters("postgres", c.Postgres.Parameters)
	next.Postgres.HBA = lines(HBAValue, c.Postgres.HBA)
	next.Postgres.Ident = lines(IdentValue, c.Postgres.Ident)
	next.Nodes = slices.Clone(c.Nodes)
	for i, n := range next.Nodes {
		next.Nodes[i].Parameters = parameters("node."+n.Name, n.Parameters)
	}
	if !changed {
		return c
	}
	slices.Sort(next.Sensitive)
	return &next
}

// Values returns every Value of the spec, always in the same order. A nil spec has none.
func (c *Cluster) Values() (values []Value) {
	c.MapValues(func(v Value) Value {
		values = append(values, v)
		return v
	})
	return values
}

// HasSensitive reports whether any value of the spec is sensitive.
func (c *Cluster) HasSensitive() bool { return slices.ContainsFunc(c.Values(), Value.Sensitive) }

// Redacted returns the spec with Mask in place of each sensitive value. The result cannot be applied.
func (c *Cluster) Redacted() *Cluster {
	return c.MapValues(func(v Value) Value {
		if v.Sensitive() {
			v.Text = Mask
		}
		return v
	})
}

// PublicDigest is Digest without the sensitive values, and is the digest that outputs show. If they showed Digest,
// anyone who can read the rest of the spec could test guesses of a password offline. Sealing a spec, that is,
// encrypting its sensitive values, does not change its PublicDigest.
func (c *Cluster) PublicDigest() string { return c.Redacted().Digest() }

// reportedParameters cannot be sensitive, because status, plans or unauthenticated health checks report their values.
var reportedParameters = []string{
	"archive_mode", "cluster_name", "hot_standby", "listen_addresses", "max_connections", "max_locks_per_transaction",
	"max_prepared_transactions", "max_replication_slots", "max_wal_senders", "max_worker_processes", "port",
	"recovery_min_apply_delay", "ssl_cert_file", "track_commit_timestamp", "unix_socket_directories", "wal_level",
	"wal_log_hints",
}

// validateSensitive checks Cluster.Sensitive, and removes sensitive values from the problems found so far.
func (c *Cluster) validateSensitive(p *problems) {
	// The keys are the paths of values.
	marked := map[string]bool{}
	exists := map[string]bool{}
	invalid := map[string]bool{} // marked values that already have an error
	values := c.Values()
	for _, v := range values {
		marked[v.Path] = v.Marked
		exists[v.Path] = true
	}
	redactor := NewRedactor(values)
	for i := range *p {
		problem := &(*p)[i]
		path := strings.ToLower(problem.Path)
		problem.Summary, problem.Detail = redactor.Redact(problem.Summary), redactor.Redact(problem.Detail)
		if marked[path] && problem.Severity == SeverityError { // the message may quote any part of the value
			invalid[path] = true
			problem.Summary = problem.Path + " cannot have this value, which is sensitive and not shown"
			problem.Detail = "check the variable that supplies it"
		}
	}
	for _, v := range values {
		switch {
		// One error for each value is enough.
		case invalid[v.Path]:
		case IsPlaceholder(v.Text):
			p.errorf(v.Path, "supply the value with a sensitive variable",
				"%s is only the placeholder of a sensitive value", v.Path)
		case v.Marked && slices.Contains(reportedParameters, v.Name):
			p.errorf(v.Path, "use a variable that is not sensitive",
				"%s cannot be sensitive, because ram reports its value", v.Name)
		}
	}
	for _, path := range c.Sensitive {
		if !exists[path] {
			p.errorf("sensitive", `list paths in lower case, such as "postgres.hba[0]"`,
				"%q is marked as sensitive, but the spec has no such parameter or line", path)
		}
	}
}

var (
	// namedPart matches a name within a value: a variable or option of a command, a connection string parameter, a
	// pg_hba.conf option or an HTTP header.
	namedPart = regexp.MustCompile(`([\w-]+)["']?(?:\s*=|:)|(?:^|\s)--?([\w-]+)\s+[^\s-]`)
	// secretParts match secrets that are unnamed, or whose names IsSecretName does not recognize.
	secretParts = []*regexp.Regexp{
		regexp.MustCompile(`://[^\s/@]*:[^\s/@]+@`),                                         // https://user:password@host
		regexp.MustCompile(`(?i)[?&](?:sig|key|accesskey|x-amz-signature)=`),                // a signed URL
		regexp.MustCompile(`(?i)\bauthorization:`),                                          // curl -H
		regexp.MustCompile(`\s(?:-[A-Za-z]*[uU]|--(?:proxy-)?user)[\s=]*[^\s:,]+[:,][^\s]`), // curl -u user:password, lftp -u user,password
		regexp.MustCompile(`\bsshpass(?:\s+-[fdP]\s+\S+|\s+-\S+)*\s+-[ev]*p`),
		regexp.MustCompile(`\b(?:7z[ar]?|zip)\s[^|;&]*\s-[pP]`),
		regexp.MustCompile(`\bopenssl\s[^|;&]*\s(?:-k\s|-K\s|-\w+\s+pass:)`),
	}
)

// LooksSecret reports whether the value of a parameter or attribute probably is or contains a secret, judged by its
// name and by its text. Commands, connection strings and lines of pg_hba.conf can contain one.
func LooksSecret(name, text string) bool {
	isSecret := func(part []string) bool {
		return IsSecretName(strings.ReplaceAll(part[1]+part[2], "-", "_")) // --password-file is not a secret
	}
	switch {
	case text == "":
		return false
	// The output of ssl_passphrase_command is the passphrase, so the command may well contain it.
	case IsSecretName(name), strings.EqualFold(name, "ssl_passphrase_command"):
		return true
	case slices.ContainsFunc(namedPart.FindAllStringSubmatch(text, -1), isSecret):
		return true
	}
	return slices.ContainsFunc(secretParts, func(p *regexp.Regexp) bool { return p.MatchString(text) })
}

// Masked returns Mask, or an empty string for an empty value.
func Masked(text string) string {
	if text == "" {
		return ""
	}
	return Mask
}
