package main

import (
	"strings"
	"testing"

	"dfs/internal/auth"
)

func TestGenericOptions(t *testing.T) {
	r := newRig(t)
	t.Chdir(r.dir)
	r.local("small", "text")
	r.local("large", seqText(2000))
	r.local("text.xml", "dfs.replication=2")
	site := `<configuration><property><name>dfs.replication</name><value> ${n} </value></property><property><name>n</name><value>2</value></property>
		<property><name>fs.default.name</name><value>hdfs://prod</value></property></configuration>`
	r.local("site.xml", `<?xml version="1.0" encoding="ISO-8859-1"?><!-- `+"\xe9 -->"+site)
	r.local("utf16.xml", "\xff\xfe"+strings.Join(strings.Split(`<?xml version="1.0" encoding="UTF-16"?>`+site, ""), "\x00")+"\x00")
	for _, c := range []struct {
		line string
		code int
		want string
	}{
		{"-D dfs.replication=1 dfs -Ddfs.blocksize=2m -put -D fs.permissions.umask-mode=u=rwx,g=rx,o= small large /", 0, ""},
		{"stat %r,%o,%a /small /large", 0, "1,2097152,640\n1,2097152,640\n"},
		{"-D dfs.replication=1 put -f large /small", 0, ""},
		{"fs -libjars x.jar -conf site.xml -touchz /a", 0, ""},
		{"-conf utf16.xml touchz /b", 0, ""},
		{"-D dfs.replication=4 -conf site.xml touchz /c", 0, ""},
		{"stat %r /a /b /c", 0, "2\n2\n4\n"},
		{"ls -C HDFS://nn:1/[ab]", 0, "HDFS://nn:1/a\nHDFS://nn:1/b\n"},
		{"-conf site.xml current", 0, "127.0.0.1:7400"},
		{"-conf site.xml current -fs hdfs://prod", 0, "127.0.0.1:7400"},
		{"-conf site.xml current -fs hdfs://other", 0, "other:7400"},
		{"-D fs.defaultFS=hdfs://127.0.0.2:9 current", 0, "127.0.0.2:9"},
		{"dfsadmin -D a=b -safemode get", 0, "Safe mode is OFF"},
		{"-D fs.defaultFS=s3a://bucket ls /", 1, "expected dfs://host:port"},
		{"-D dfs.blocksize=100m ls /", 0, "Found"},
		{"-D dfs.blocksize=100m put small /x", 1, "expected a power of two"},
		{"-D dfs.replication ls /", 255, "needs property=value"},
		{"-conf text.xml ls /", 1, "is not XML"},
		{"-conf none.xml ls /", 1, "No such file"},
	} {
		r.expect(c.line, c.code, c.want)
	}
}

func TestHadoopUserName(t *testing.T) {
	r := newRig(t)
	r.logIn(auth.Client, "ws1", auth.Users{First: 1001, Last: 1002})
	r.env.IDs.UID = 1001
	for _, c := range []struct {
		user, line string
		code       int
		want       string
	}{
		{"", "mkdir /d /d/e", 0, ""},
		{"bob", "mkdir /d/f", 1, "user=bob, access=WRITE"},
		{"bob", "ls /", 0, ""},
		{"carol", "ls /", 1, "may not act for that user; unset the variable to act as alice"},
		{"root", "mkdir /d", 1, "may not act for that user"},
		{"hdfs", "ls /", 1, "no such user"},
		{"bob", "admin members", 255, "Superuser privilege is required"},
	} {
		r.env.Lookup = func(name string) (string, bool) {
			if name != "HADOOP_USER_NAME" {
				return "", false
			}
			return c.user, true
		}
		if code, _, errOut := r.run(strings.Fields(c.line)...); code != c.code || !strings.Contains(errOut, c.want) {
			t.Errorf("dfs %s as %q: exit %d, want %d and %q\n%s", c.line, c.user, code, c.code, c.want, errOut)
		}
	}
}
