package pgbouncer

import (
	"encoding/json"
	"fmt"
	"net"
	"strings"
	"testing"

	"github.com/ramhq/ram/pg/pgtest/testenv"
)

func TestRequestWithAnUnknownFieldIsExecutedAndReported(t *testing.T) {
	path := SocketPath(testenv.TempDir(t))
	listener, err := net.Listen("unix", path)
	if err != nil {
		t.Fatal(err)
	}
	defer listener.Close()
	go serve(t.Context(), listener, func(r request) Response { return Response{Status: Status{Server: r.Settings.Primary}} })
	conn, err := net.Dial("unix", path)
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	fmt.Fprintln(conn, `{"op":"settings","settings":{"new_field":1,"primary":"b"}}`)
	var resp Response
	err = json.NewDecoder(conn).Decode(&resp)
	if err != nil || resp.Status.Server != "b" || !strings.Contains(resp.Status.Ignored, "new_field") {
		t.Errorf("the response is %+v, %v", resp, err)
	}
}
