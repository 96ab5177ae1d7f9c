package detector_test

import (
	"context"
	"io"
	"net"
	"testing"
	"time"

	"github.com/ramhq/ram/cmd/internal/cluster/detector"
)

func TestASilentAddressDoesNotHideTheServer(t *testing.T) {
	listen := func() net.Listener {
		l, err := net.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { l.Close() })
		return l
	}
	silent, server := listen(), listen()
	go func() {
		if conn, err := server.Accept(); err == nil {
			defer conn.Close()
			_, _ = io.ReadFull(conn, make([]byte, 8))
			_, _ = conn.Write([]byte("N"))
		}
	}()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	if !detector.PostgresResponds(ctx, silent.Addr().String(), server.Addr().String()) {
		t.Error("the server at the second address was not found")
	}
}
