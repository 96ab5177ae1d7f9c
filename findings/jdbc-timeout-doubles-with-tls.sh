#!/usr/bin/env bash
#
# The JDBC driver 42.5 on OpenJDK 17, with PostgreSQL 18.6: with TLS 1.3, a statement that exceeds socketTimeout fails
# only after twice that time. With TLS 1.2, or without TLS, it fails on time.
#
# After the timeout, the driver closes the socket before it throws the exception. That close reads from the socket, and
# so waits for the timeout again. An application therefore needs twice as long as configured to give up a lost server.
#
# Seen, with socketTimeout=5:
#   no TLS: 08006 after 5 s
#   TLSv1.2: 08006 after 5 s
#   TLSv1.3: 08006 after 10 s
#
# Needs Java, apt-get to download Debian's driver, and micromamba to install PostgreSQL from conda-forge. Do not run it
# as root.
set -euo pipefail

if [ "$(id -u)" = 0 ]; then
    echo 'PostgreSQL refuses to run as root: start this as another user, such as postgres' >&2
    exit 2
fi

work=$(mktemp -d)
server=$work/postgresql/bin
stop_and_remove() {
    [ ! -e "$work/data/postmaster.pid" ] || "$server/pg_ctl" -D "$work/data" -m immediate stop >"$work/stop.log" || true
    rm -rf "$work"
}
trap stop_and_remove EXIT
cd "$work"

# In this home, micromamba leaves no traces that outlive the script.
HOME=$work MAMBA_ROOT_PREFIX=$work/micromamba \
    micromamba create -y -p "$work/postgresql" -c conda-forge postgresql=18.6 >install.log
apt-get -q download libpostgresql-jdbc-java >>install.log
dpkg-deb --extract libpostgresql-jdbc-java_*.deb jdbc
export PATH=$server:$PATH LC_ALL=C
echo libpostgresql-jdbc-java_*.deb
java --version | sed -n 1p

initdb -D data -U postgres -A trust -E UTF8 --no-sync >initdb.log
(umask 077 &&
    openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=test -keyout data/server.key -out data/server.crt 2>key.log)
pg_ctl -D data -l server.log -o "-k $work -h 127.51.0.1 -p 5501 -c ssl=on" -t 120 start >/dev/null

cat >Wait.java <<'END'
public class Wait {
  public static void main(String[] args) throws Exception {
    var url = "jdbc:postgresql://127.51.0.1:5501/postgres?user=postgres&socketTimeout=5&sslmode=" + args[0];
    var statement = java.sql.DriverManager.getConnection(url).createStatement();
    long start = System.nanoTime();
    try {
      statement.execute("SELECT pg_sleep(60)");
    } catch (java.sql.SQLException e) {
      System.out.printf("%s after %d s%n", e.getSQLState(), (System.nanoTime() - start) / 5_000_000_000L * 5);
    }
  }
}
END
# observe SSLMODE PROTOCOL: prints the error, and the wait in whole timeouts.
observe() { java -cp jdbc/usr/share/java/postgresql.jar -Djdk.tls.client.protocols="$2" Wait.java "$1"; }
plain=$(observe disable TLSv1.3) old=$(observe require TLSv1.2) new=$(observe require TLSv1.3)
printf '%s\n' "no TLS: $plain" "TLSv1.2: $old" "TLSv1.3: $new"
if [ "$plain, $old, $new" != '08006 after 5 s, 08006 after 5 s, 08006 after 10 s' ]; then
    echo 'CHANGED: the timeout no longer doubles, or not only with TLS 1.3'
    exit 1
fi
