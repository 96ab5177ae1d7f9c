package cluster

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"strings"
	"time"
)

// The roles and the database of an Origin.
const (
	// OriginAdmin is the superuser, which a managed service keeps for itself.
	OriginAdmin = "rdsadmin"
	// AppPassword is the password of the role app, which owns the database shop.
	AppPassword = "app's password"
	// MigratorPassword is that of the role migrator.
	MigratorPassword = "migrator-password"
)

// Origin is a plain PostgreSQL server that resembles a managed service. It requires TLS and passwords, and its role
// migrator has the rights for a migration but is no superuser. Its methods fail the test on error.
type Origin struct {
	c *Cluster
	// Name is the name of its host in the cluster's network.
	Name   string
	binDir string
	// CAFile verifies it. PasswordFile has the password of migrator, and AppPasswordFile that of app.
	CAFile, PasswordFile, AppPasswordFile string
}

// StartOrigin creates and starts an origin on a host of its own, with the programs in binDir. It is stopped when the
// test ends.
func (c *Cluster) StartOrigin(name, binDir string) *Origin {
	c.t.Helper()
	dir := c.Dir(name)
	o := &Origin{
		c: c, Name: name, binDir: binDir, CAFile: filepath.Join(dir, "ca.pem"),
		PasswordFile: filepath.Join(dir, "migrator.password"), AppPasswordFile: filepath.Join(dir, "app.password"),
	}
	c.makeDataDir(name)
	o.run("initdb", "-D", c.DataDir(name), "-N", "-A", "trust", "--locale=C", "--encoding=UTF8", "-U", OriginAdmin)
	o.writeCertificate()
	c.must(os.WriteFile(o.PasswordFile, []byte(MigratorPassword+"\n"), 0o600))
	c.must(os.WriteFile(o.AppPasswordFile, []byte(AppPassword+"\n"), 0o600))
	c.Prepend(name, "pg_hba.conf", "hostssl all all all scram-sha-256\nhost all,replication all all reject\n")
	c.Append(name, "postgresql.conf", strings.Join([]string{
		"ssl = on", "wal_level = logical", "password_encryption = 'scram-sha-256'", "shared_buffers = 16MB",
		"listen_addresses = '" + c.Host(name) + "'",
		"unix_socket_directories = '" + c.unmanagedDir(name) + "'",
	}, "\n")+"\n")
	o.Start()
	c.t.Cleanup(func() { o.Stop() })
	o.AdminIn("postgres",
		"CREATE ROLE app LOGIN PASSWORD $$"+AppPassword+"$$",
		"CREATE ROLE migrator LOGIN REPLICATION PASSWORD $$"+MigratorPassword+"$$ IN ROLE app, pg_signal_backend",
		"CREATE DATABASE shop OWNER app")
	return o
}

// writeCertificate writes a self-signed certificate to PostgreSQL's default path, and to CAFile.
func (o *Origin) writeCertificate() {
	c := o.c
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	c.must(err)
	template := &x509.Certificate{
		Subject: pkix.Name{CommonName: o.Host()}, IPAddresses: []net.IP{net.ParseIP(o.Host())},
		NotBefore: time.Now().Add(-time.Hour), NotAfter: time.Now().AddDate(1, 0, 0),
		IsCA: true, BasicConstraintsValid: true, KeyUsage: x509.KeyUsageCertSign | x509.KeyUsageDigitalSignature,
	}
	der, err := x509.CreateCertificate(rand.Reader, template, template, key.Public(), key)
	c.must(err)
	private, err := x509.MarshalPKCS8PrivateKey(key)
	c.must(err)
	certificate := pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der})
	c.must(os.WriteFile(o.CAFile, certificate, 0o644))
	files := map[string][]byte{"server.crt": certificate, "server.key": pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: private})}
	for name, text := range files {
		path := filepath.Join(c.DataDir(o.Name), name)
		c.must(os.WriteFile(path, text, 0o600))
		c.ChownToOwner(o.Name, path)
	}
}

// run runs one of the origin's programs on its host, and returns the output.
func (o *Origin) run(program string, args ...string) string {
	o.c.t.Helper()
	cmd := o.c.asOwner(o.Name, "psql", args...)
	cmd.Path = filepath.Join(o.binDir, program)
	cmd.Args[0] = cmd.Path
	result := o.c.Run(o.Name, cmd)
	if result.Code != 0 {
		o.c.t.Fatalf("%s on the origin: %s\n%s", program, result, Tail(o.LogFile(), 20))
	}
	return result.Stdout
}

// Host returns the origin's address. Its port is 5432.
func (o *Origin) Host() string { return o.c.Host(o.Name) }

// LogFile returns the path of the server's log.
func (o *Origin) LogFile() string { return filepath.Join(o.c.unmanagedDir(o.Name), "log") }

// Start starts the server.
func (o *Origin) Start() {
	o.c.t.Helper()
	o.run("pg_ctl", "start", "-w", "-t", "170", "-D", o.c.DataDir(o.Name), "-l", o.LogFile())
}

// Stop stops the server, if it runs, without a checkpoint.
func (o *Origin) Stop() {
	o.c.t.Helper()
	if o.c.Postmaster(o.Name) != 0 {
		o.run("pg_ctl", "stop", "-w", "-t", "170", "-m", "immediate", "-D", o.c.DataDir(o.Name))
	}
}

// AdminIn runs statements as the superuser, and returns their output.
func (o *Origin) AdminIn(database string, statements ...string) string {
	o.c.t.Helper()
	args := []string{"-XAtqw", "-v", "ON_ERROR_STOP=1", "-h", o.c.unmanagedDir(o.Name), "-U", OriginAdmin, "-d", database}
	args = append(args, "-c", "SET ROLE NONE") // the database may have a default role
	for _, sql := range statements {
		args = append(args, "-c", sql)
	}
	return strings.TrimSpace(o.run("psql", args...))
}

// Admin is AdminIn for the database shop.
func (o *Origin) Admin(statements ...string) string {
	o.c.t.Helper()
	return o.AdminIn("shop", statements...)
}

// App is like Admin, but runs the statements as the role app.
func (o *Origin) App(statements ...string) string {
	o.c.t.Helper()
	return o.Admin(append([]string{"SET SESSION AUTHORIZATION app"}, statements...)...)
}

// Block returns the origin block of ram 0.2 for it, with further attributes.
func (o *Origin) Block(attributes ...string) string {
	return fmt.Sprintf("origin {\nhost = %q\nuser = \"migrator\"\npassword_file = %q\nca_file = %q\n%s\n}\n",
		o.Host(), o.PasswordFile, o.CAFile, strings.Join(attributes, "\n"))
}

// Blocks returns the blocks of the role app, and of the database shop with the given contents.
func (o *Origin) Blocks(contents string) string {
	return fmt.Sprintf("role \"app\" {\nlogin = true\npassword_file = %q\n}\ndatabase \"shop\" {\nowner = \"app\"\n%s}\n",
		o.AppPasswordFile, contents)
}
