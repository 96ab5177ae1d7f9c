package spec_test

import (
	"slices"
	"strings"
	"testing"

	"github.com/ramhq/ram/spec"
)

func TestSecretsInsideValuesAreDetected(t *testing.T) {
	for value, want := range map[string]bool{
		"sshpass -p hunter2 scp %p backup@10.0.0.9:/wal/%f":                   true,
		"sshpass -v -phunter2 scp %p backup:/wal/%f":                          true,
		"sshpass -f /etc/wal.pass ssh -p 22 backup true":                      false,
		"curl -u wal:hunter2 -T %p https://store/%f":                          true,
		"curl -sSfu wal:hunter2 -T %p https://store/%f":                       true,
		"curl --user=wal:hunter2 -T %p https://store/%f":                      true,
		`curl -H "Authorization: Basic d2Fs" -T %p https://store/%f`:          true,
		`curl -H "X-Auth-Token: abc" -T %p https://store/%f`:                  true,
		"lftp -u wal,hunter2 -e 'put %p' store":                               true,
		"push --password hunter2 %p":                                          true,
		"push --secret-key hunter2 %p":                                        true,
		"restic --password-file /etc/restic backup %p":                        false,
		"restic --password-file=/etc/restic backup %p":                        false,
		"curl -T %p https://wal:hunter2@store/%f":                             true,
		"azcopy copy %p 'https://x.blob.example/wal/%f?sv=2024&sig=abc'":      true,
		"openssl enc -aes-256-cbc -pass pass:hunter2 -in %p -out /srv/%f":     true,
		"7z a -phunter2 /srv/%f.7z %p":                                        true,
		"env AWS_SECRET_ACCESS_KEY=abc wal-g wal-push %p":                     true,
		"host=a user=b password = 'hunter2'":                                  true,
		"host all all all radius radiusservers=a radiussecrets=hunter2":       true,
		"host all all all ldap ldapserver=a ldapbindpasswd=hunter2":           true,
		"pgbackrest --stanza=orders archive-push %p":                          false,
		"rsync -au %p postgres@backup:/wal/%f":                                false,
		"sudo -u barman barman-wal-archive backup:5432 main %p":               false,
		"test ! -f /srv/%f && cp %p /srv/%f":                                  false,
		"barman-cloud-wal-archive --endpoint-url http://10.0.0.9:9000 s3://b": false,
		"host all secret ::1/128 scram-sha-256":                               false,
		"HIGH:MEDIUM:+3DES:!aNULL":                                            false,
		"%m [%p] user=%u,db=%d ":                                              false,
		"scram-sha-256":                                                       false,
	} {
		if got := spec.LooksSecret("archive_command", value); got != want {
			t.Errorf("LooksSecret(%q) = %t, want the opposite", value, got)
		}
	}
}

func withSensitiveValues() *spec.Cluster {
	c := spec.NewCluster("demo")
	c.Postgres.Version = 15
	c.Postgres.Parameters = map[string]string{"myext.Key": "MARKER-1", "work_mem": "8MB"}
	c.Postgres.HBA = []string{"host all all all ldap ldapserver=h ldapbasedn=x ldapbindpasswd=MARKER-2"}
	c.Nodes = []spec.Node{spec.NewNode("a", 1), spec.NewNode("b", 2)}
	c.Nodes[0].Host, c.Nodes[1].Host = "10.0.0.1", "10.0.0.2"
	c.Nodes[1].Parameters = map[string]string{"myext.key": "MARKER-3"}
	c.Sensitive = []string{"node.b.parameters.myext.key", "postgres.parameters.myext.key"}
	c.SetDefaultSyncStandbys()
	return c
}

func TestRedactedMasksMarkedValuesAndApparentSecrets(t *testing.T) {
	c := withSensitiveValues()
	var got []string
	for _, v := range c.Redacted().Values() {
		got = append(got, v.Text)
	}
	if want := []string{spec.Mask, "8MB", spec.Mask, spec.Mask}; !slices.Equal(got, want) {
		t.Errorf("values %q, want %q", got, want)
	}
	if c.Digest() != withSensitiveValues().Digest() {
		t.Error("Redacted modified its receiver")
	}
}

func TestPublicDigestCannotConfirmAGuess(t *testing.T) {
	c, guess := withSensitiveValues(), withSensitiveValues()
	guess.Postgres.Parameters["myext.Key"] = "wrong"
	if c.PublicDigest() != guess.PublicDigest() || c.Digest() == guess.Digest() {
		t.Error("only Digest should depend on a sensitive value")
	}
}

func TestValidateChecksSensitiveValuesWithoutShowingThem(t *testing.T) {
	for want, edit := range map[string]func(c *spec.Cluster){
		"work_mem cannot have this value, which is sensitive": func(c *spec.Cluster) {
			c.Postgres.Parameters["work_mem"], c.Sensitive[0] = "MARKER", "postgres.parameters.work_mem"
		},
		"max_connections cannot be sensitive": func(c *spec.Cluster) {
			c.Postgres.Parameters["max_connections"], c.Sensitive[0] = "50", "postgres.parameters.max_connections"
		},
		"is only the placeholder":       func(c *spec.Cluster) { c.Postgres.Parameters["myext.Key"] = spec.Mask },
		"has no such parameter or line": func(c *spec.Cluster) { c.Sensitive[0] = "postgres.hba[7]" },
	} {
		c := withSensitiveValues()
		edit(c)
		problems := slices.DeleteFunc(c.Validate(), func(p spec.Problem) bool { return p.Severity != spec.SeverityError })
		if len(problems) != 1 || !strings.Contains(problems[0].Summary, want) ||
			strings.Contains(problems[0].Summary+problems[0].Detail, "MARKER") {
			t.Errorf("got %+v, want %q", problems, want)
		}
	}
}

func TestRemoveNodeRemovesItsSensitivePaths(t *testing.T) {
	c, _, err := withSensitiveValues().RemoveNode(2)
	if err != nil || !slices.Equal(c.Sensitive, []string{"postgres.parameters.myext.key"}) {
		t.Errorf("RemoveNode = %+v, %v; want only the cluster's sensitive path", c, err)
	}
}
