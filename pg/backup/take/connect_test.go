package take

import (
	"fmt"
	"os"
	"testing"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/internal/replication"
)

// With a tcp_user_timeout, the server's kernel closes the connection while the backup waits for its repository.
func TestBackupConnectionDisablesTCPUserTimeout(t *testing.T) {
	pid := os.Getpid() // gives an address that no other test process uses
	host := fmt.Sprintf("127.%d.%d.%d", 128|pid>>16, pid>>8&0xFF, pid&0xFF)
	startPrimary(t, "listen_addresses="+host, "tcp_user_timeout=20000")
	src, err := connect(t.Context(), pg.Conninfo{"host": host, "port": "5432", "user": "postgres"}, "")
	if err != nil {
		t.Fatal(err)
	}
	defer src.close()
	// SHOW returns the value of the connection's socket.
	if row, err := replication.QueryRow(t.Context(), src.conn, "SHOW tcp_user_timeout", 1); err != nil || row[0] != "0" {
		t.Errorf("tcp_user_timeout is %q, %v", row, err)
	}
}
