package hclspec_test

import (
	"testing"

	"github.com/ramhq/ram/spec/hclspec"
)

// Spilo, Pigsty and Autobase set most of these.
func TestCommonSettingsOfOtherToolsAreValid(t *testing.T) {
	const text = `cluster "demo" {
  postgres {
    version = 18
    parameters = {
      archive_mode                        = "always"
      cluster_name                        = "demo"
      hot_standby                         = "on"
      md5_password_warnings               = false
      "passwordcheck.min_password_length" = 12
      recovery_end_command                = ""
      recovery_target_timeline            = "latest"
      wal_level                           = "hot_standby"
      wal_log_hints                       = "yes"
    }
    hba = ["hostssl all all 0/0 scram-sha-256"]
  }
  node "a" {
    host       = "10.0.0.1"
    parameters = { port = 5432 }
  }
  repository "main" { url = "file:///srv/backups" }
  archive { repository = "main" }
}`
	c, diagnostics := hclspec.Parse([]hclspec.Source{{Name: "cluster.hcl", Text: []byte(text)}}, hclspec.Options{})
	if diagnostics.HasErrors() || c.HasSensitive() {
		t.Errorf("%s\n%+v", diagnostics.Error(), c)
	}
}
