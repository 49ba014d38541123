// The NFS client of tools/interop/nfs/run. It uses 127.0.0.1:/shared through libnfs. Its argument is the
// same directory on another mount of the cluster, where it checks results and makes concurrent changes.
#define _GNU_SOURCE
#include <errno.h>
#include <fcntl.h>
#include <poll.h>
#include <stdarg.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <sys/time.h>
#include <sys/wait.h>
#include <unistd.h>

#include <nfsc/libnfs.h>
#include <nfsc/libnfs-raw.h>
#include <nfsc/libnfs-raw-nfs.h>

enum { USER = 1000, NAMES = 700, LARGE = 16 << 20 };

static struct nfs_context *nfs; // the connection in use
static int max_write;           // its largest WRITE

#define CHECK(condition) \
	do { \
		if (!(condition)) { \
			printf("FAILED  line %d: %s (libnfs: %s; errno: %m)\n", __LINE__, #condition, nfs ? nfs_get_error(nfs) : ""); \
			exit(1); \
		} \
	} while (0)

// text formats a string, which is never freed.
static char *text(const char *format, ...) {
	char *s;
	va_list args;
	va_start(args, format);
	CHECK(vasprintf(&s, format, args) >= 0);
	va_end(args);
	return s;
}

// connect_as mounts a directory of the export, and makes that the connection in use.
static struct nfs_context *connect_as(int uid, int version, const char *dir) {
	static int clients;
	CHECK(nfs = nfs_init_context());
	max_write = version == 3 ? 65536 : 3000; // libnfs 4.0 cannot encode an NFSv4 request above 4 KiB
	nfs4_set_client_name(nfs, text("client-%d", clients++));
	struct nfs_url *url = nfs_parse_url_dir(nfs, text("nfs://127.0.0.1/shared%s?version=%d&uid=%d&gid=%d&dircache=0&nfsport=2049&mountport=20048",
		dir, version, uid, uid));
	CHECK(url && nfs_mount(nfs, url->server, url->path) == 0);
	return nfs;
}

static void put(const char *path, const char *data, int size) {
	struct nfsfh *f;
	CHECK(nfs_create(nfs, path, O_WRONLY, 0644, &f) == 0);
	for (int done = 0, n; done < size; done += n)
		CHECK((n = nfs_pwrite(nfs, f, done, size - done < max_write ? size - done : max_write, data + done)) > 0);
	CHECK(nfs_fsync(nfs, f) == 0 && nfs_close(nfs, f) == 0);
}

// expect checks a file's content through NFS and on the other mount.
static void expect(const char *path, const char *data, int size) {
	static char got[LARGE + 65536];
	struct nfsfh *f;
	int done = 0, n;
	CHECK(nfs_open(nfs, path, O_RDONLY, &f) == 0);
	while (done <= size && (n = nfs_pread(nfs, f, done, 65536, got + done)) > 0)
		done += n;
	CHECK(nfs_close(nfs, f) == 0 && done == size && memcmp(got, data, size) == 0);
	memset(got, 0, size);
	int fd = open(path + 1, O_RDONLY);
	CHECK(read(fd, got, sizeof got) == size && memcmp(got, data, size) == 0 && close(fd) == 0);
}

// remove_tree returns the number of files that it has removed.
static int remove_tree(const char *path) {
	struct nfsdir *dir;
	int files = 0;
	CHECK(nfs_opendir(nfs, path, &dir) == 0);
	for (struct nfsdirent *e; (e = nfs_readdir(nfs, dir));) {
		if (e->name[0] == '.')
			continue;
		if (e->type == NF3DIR) {
			files += remove_tree(text("%s/%s", path, e->name));
		} else {
			CHECK(nfs_unlink(nfs, text("%s/%s", path, e->name)) == 0);
			files++;
		}
	}
	nfs_closedir(nfs, dir);
	CHECK(nfs_rmdir(nfs, path) == 0);
	return files;
}

static void check_tree(int version) {
	static char large[LARGE];
	for (int i = 0; i < LARGE; i++)
		large[i] = random();
	connect_as(USER, version, "");
	CHECK(nfs_mkdir(nfs, "/tree") == 0);
	for (int d = 0; d < 4; d++) {
		CHECK(nfs_mkdir(nfs, text("/tree/%d", d)) == 0);
		for (int f = 0; f < 25; f++) {
			put(text("/tree/%d/%d", d, f), large + d, 500 * f);
			expect(text("/tree/%d/%d", d, f), large + d, 500 * f);
		}
	}
	int size = version == 3 ? LARGE : LARGE / 16; // The writes of NFSv4 are small.
	put("/tree/new", large, size);
	CHECK(nfs_rename(nfs, "/tree/new", "/tree/large") == 0);
	expect("/tree/large", large, size);
	struct stat st;
	CHECK(stat("tree/large", &st) == 0 && st.st_uid == USER);

	// Ganesha must not serve from its caches what the other mount has changed.
	CHECK(truncate("tree/large", 100) == 0 && rename("tree/0/1", "tree/0/2") == 0);
	expect("/tree/large", large, 100);
	expect("/tree/0/2", large, 500);

	struct nfsdir *dir;
	CHECK(mkdir("private", 0700) == 0 && nfs_opendir(nfs, "/private", &dir) == -EACCES && rmdir("private") == 0);
	CHECK(remove_tree("/tree") == 100 && stat("tree", &st) < 0 && errno == ENOENT);
	printf("ok      NFSv%d: write, list and remove a tree\n", version);
}

// fill creates a directory with the names 00000 to NAMES-1 on the other mount.
static void fill(const char *dir) {
	CHECK(mkdir(dir, 0777) == 0);
	for (int i = 0; i < NAMES; i++)
		CHECK(close(creat(text("%s/%05d", dir, i), 0644)) == 0);
}

// A listing reads a directory from fill with one NFSv3 READDIR at a time, which nfs_opendir cannot do.
struct listing {
	struct nfsfh *dir;
	READDIR3args args;
	int answered, status, eof;
	int seen[NAMES];
};

static void listed(struct rpc_context *rpc, int status, void *data, void *listing) {
	struct listing *l = listing;
	READDIR3res *reply = data;
	CHECK(status == RPC_STATUS_SUCCESS);
	l->answered = 1;
	if ((l->status = reply->status) != NFS3_OK)
		return;
	READDIR3resok *ok = &reply->READDIR3res_u.resok;
	for (entry3 *e = ok->reply.entries; e; e = e->nextentry) {
		if (e->name[0] != '.')
			l->seen[atoi(e->name)]++;
		l->args.cookie = e->cookie;
	}
	memcpy(l->args.cookieverf, ok->cookieverf, sizeof ok->cookieverf);
	l->eof = ok->reply.eof;
}

// next reads one more reply, and returns its status.
static int next(struct listing *l) {
	l->answered = 0;
	CHECK(rpc_nfs3_readdir_async(nfs_get_rpc_context(nfs), listed, &l->args, l) == 0);
	while (!l->answered) {
		struct pollfd p = {nfs_get_fd(nfs), nfs_which_events(nfs)};
		CHECK(poll(&p, 1, 100) >= 0 && nfs_service(nfs, p.revents) == 0);
	}
	return l->status;
}

// begin reads the first reply of a listing.
static struct listing *begin(const char *path) {
	struct listing *l = calloc(1, sizeof *l);
	CHECK(l && nfs_open(nfs, path, O_RDONLY, &l->dir) == 0);
	l->args.dir = *(nfs_fh3 *)nfs_get_fh(l->dir); // both are a length and a pointer
	l->args.count = 4096;
	CHECK(next(l) == NFS3_OK && !l->eof);
	return l;
}

static void check_removing_while_listing(void) {
	connect_as(USER, 3, "");
	fill("drained");
	struct listing *l = begin("/drained");
	for (int removed = 0;;) {
		for (; removed < NAMES && l->seen[removed]; removed++)
			CHECK(nfs_unlink(nfs, text("/drained/%05d", removed)) == 0);
		if (l->eof)
			break;
		CHECK(next(l) == NFS3_OK);
	}
	CHECK(rmdir("drained") == 0);
	printf("ok      NFSv3: remove the names of each reply before the next\n");
}

// The other mount removes every tenth name between two replies, and then every other name during listings.
static void check_listing_while_another_mount_removes(void) {
	connect_as(USER, 3, "");
	fill("busy");
	struct listing *l = begin("/busy");
	for (int i = 1; i < NAMES; i += 10)
		CHECK(unlink(text("busy/%05d", i)) == 0);
	while (!l->eof)
		CHECK(next(l) == NFS3_OK);
	for (int i = 0; i < NAMES; i++)
		CHECK(l->seen[i] == 1 || (i % 10 == 1 && l->seen[i] == 0));
	printf("ok      NFSv3: another mount removes names between two replies\n");

	connect_as(USER, 4, "");
	pid_t remover = fork();
	if (remover == 0) {
		for (int i = NAMES - 1; i > 0; i -= 2, usleep(2000))
			CHECK(i % 10 == 1 || unlink(text("busy/%05d", i)) == 0);
		_exit(0);
	}
	int listings = 0, failed = 0, status;
	for (int over = 0; !over; listings++) {
		over = waitpid(remover, &status, WNOHANG) != 0;
		struct nfsdir *dir;
		int result = nfs_opendir(nfs, "/busy", &dir), seen[NAMES] = {0};
		if (result == -ENOENT && !over) { // Ganesha has looked up a name that was removed after it had read it
			failed++;
			continue;
		}
		CHECK(result == 0);
		for (struct nfsdirent *e; (e = nfs_readdir(nfs, dir));)
			seen[atoi(e->name)]++;
		nfs_closedir(nfs, dir);
		for (int i = 0; i < NAMES; i++)
			CHECK(i % 2 == 0 ? seen[i] == 1 : seen[i] <= !over);
	}
	CHECK(status == 0);
	printf("ok      NFSv4: another mount removes names during %d listings, of which Ganesha fails %d\n", listings, failed);
}

static void connected(struct rpc_context *rpc, int status, void *data, void *unused) {
	CHECK(status == RPC_STATUS_SUCCESS);
}

static void check_remount(void) {
	fill("same");
	fill("changed");
	CHECK(mkdir("before", 0777) == 0);
	struct nfs_context *v4 = connect_as(USER, 4, "/before"); // it keeps the handle of that directory
	connect_as(USER, 3, "");
	struct nfsfh *f;
	struct nfs_stat_64 old, new;
	put("/before/file", "old", 3);
	CHECK(nfs_open(nfs, "/before/file", O_RDWR, &f) == 0 && nfs_fstat64(nfs, f, &old) == 0);
	struct listing *same = begin("/same"), *changed = begin("/changed");
	CHECK(rename("before", "after") == 0 && unlink("changed/00000") == 0);

	CHECK(puts("remount") >= 0 && getchar() == '\n');

	CHECK(nfs_pwrite(nfs, f, 3, 3, "new") == 3 && nfs_fsync(nfs, f) == 0);
	CHECK(nfs_fstat64(nfs, f, &new) == 0 && new.nfs_dev == old.nfs_dev && new.nfs_ino == old.nfs_ino);
	expect("/after/file", "oldnew", 6);
	while (!same->eof)
		CHECK(next(same) == NFS3_OK);
	for (int i = 0; i < NAMES; i++)
		CHECK(same->seen[i] == 1);
	CHECK(next(changed) == NFS3ERR_IO);
	begin("/changed");

	nfs = v4; // libnfs 4.0 reconnects by itself only with NFSv3
	struct rpc_context *rpc = nfs_get_rpc_context(nfs);
	CHECK(rpc_disconnect(rpc, "restarted") == 0 && rpc_connect_async(rpc, "127.0.0.1", 2049, connected, NULL) == 0);
	CHECK(nfs_stat64(nfs, "/file", &new) == 0 && new.nfs_size == 6);
	printf("ok      handles and listings continue after a remount\n");
}

int main(int argc, char **argv) {
	setlinebuf(stdout);
	umask(0);
	CHECK(argc == 2 && chdir(argv[1]) == 0);
	check_remount();
	check_tree(3);
	check_tree(4);
	check_removing_while_listing();
	check_listing_while_another_mount_removes();
}
