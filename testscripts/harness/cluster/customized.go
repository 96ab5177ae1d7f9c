package cluster

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"os"
	"path/filepath"
	"time"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/pgtest/testenv"
)

// InitCustomized is like InitUnmanaged, but adds a tablespace named disk, a symlinked pg_wal, a certificate, and
// settings in postgresql.conf.
func (c *Cluster) InitCustomized(node, settings string) {
	c.t.Helper()
	c.InitForeign(node)
	wal := filepath.Join(c.DataDir(node), "pg_wal")
	c.must(os.Rename(wal, c.inHome(node, "wal")))
	c.must(os.Symlink(c.inHome(node, "wal"), wal))
	c.must(os.Mkdir(c.inHome(node, "disk"), 0o700))
	c.ChownToOwner(node, c.inHome(node, "disk"))
	c.Append(node, "pg_hba.conf", trustHosts)
	c.Append(node, "postgresql.conf", "ssl = on\n"+settings)
	c.writeCertificate(node)
	c.StartUnmanaged(node)
	c.createApp(node)
	c.SQLUnmanaged(node, "postgres", "CREATE TABLESPACE disk OWNER app LOCATION '"+c.inHome(node, "disk")+"'")
}

// CloneCustomized is like CloneUnmanaged for a server created by InitCustomized or CloneCustomized. The standby's
// application_name is its node name. settings is appended to postgresql.auto.conf.
func (c *Cluster) CloneCustomized(from, to, settings string) {
	c.t.Helper()
	c.cloneManually(from, to, pg.Conninfo{"user": "postgres", "application_name": to}, "-C", "-S", "manual_"+to, "--no-sync",
		"--waldir", c.inHome(to, "wal"), "-T", c.inHome(from, "disk")+"="+c.inHome(to, "disk"))
	c.Append(to, "postgresql.auto.conf", settings)
	c.writeCertificate(to)
	c.StartUnmanaged(to)
}

func (c *Cluster) inHome(node, name string) string { return filepath.Join(c.Home(node), name) }

// writeCertificate writes a read-only certificate and key for a node's address to PostgreSQL's default paths.
func (c *Cluster) writeCertificate(node string) {
	c.t.Helper()
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	c.must(err)
	template := &x509.Certificate{
		Subject:   pkix.Name{CommonName: c.Host(node)},
		NotBefore: time.Now().Add(-time.Hour), NotAfter: time.Now().AddDate(1, 0, 0),
	}
	certificate, err := x509.CreateCertificate(rand.Reader, template, template, key.Public(), key)
	c.must(err)
	private, err := x509.MarshalPKCS8PrivateKey(key)
	c.must(err)
	for name, block := range map[string]*pem.Block{
		"server.crt": {Type: "CERTIFICATE", Bytes: certificate},
		"server.key": {Type: "PRIVATE KEY", Bytes: private},
	} {
		path := filepath.Join(c.DataDir(node), name)
		c.must(os.WriteFile(path, pem.EncodeToMemory(block), 0o400))
		c.must(os.Chmod(path, 0o400))
		c.ChownToOwner(node, path)
	}
}

// ReceiveWALUnmanaged runs pg_receivewal with a slot against a server created by InitCustomized, until stop is called.
// It reconnects after a server restart.
func (c *Cluster) ReceiveWALUnmanaged(node, slot string) (stop func()) {
	c.t.Helper()
	c.SQLUnmanaged(node, "postgres", "SELECT pg_create_physical_replication_slot('"+slot+"', true)")
	dir := c.inHome(node, slot)
	c.must(os.Mkdir(dir, 0o700))
	c.ChownToOwner(node, dir)
	return testenv.Start(c.t, c.asOwner(node, "pg_receivewal", "-D", dir, "-S", slot, "-h", c.Host(node), "-U", "postgres"))
}
