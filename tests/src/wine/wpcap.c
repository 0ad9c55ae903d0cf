/* A stand-in for Npcap's wpcap.dll and the adapter below it.
 *
 * Wine's own wpcap.dll captures and filters, including the frames that this machine sends. A thread
 * plays the driver: it alters each frame as C:\adapter\settings says, appends it to the capture
 * buffer and sets the read event. npcap.rs writes the settings and reads the notes. */

#include <windows.h>
#include <iphlpapi.h>
#include <stdio.h>

#define API __declspec(dllexport)
#define DIRECTORY "C:\\adapter\\"
/* Creates a file that tells the test what has happened. */
#define NOTE(name) do { \
    static LONG is_noted; \
    if (!InterlockedExchange(&is_noted, 1)) _lclose(_lcreat(DIRECTORY name, 0)); \
} while (0)

enum { ETHERNET = 14, TAG = 4, MTU = 1500, READ_SIZE = 256000, MIN_TO_COPY = 16000 };
enum { FAILED = -1, NOT_ACTIVATED = -3, ACTIVATED = -4, NO_SUCH_DEVICE = -5 };

typedef struct { LONG seconds, microseconds; UINT captured, length; } Header;
typedef struct { UINT capacity, length; BYTE *buffer; } SendQueue;
typedef struct Frame { struct Frame *next; Header header; BYTE bytes[]; } Frame;
typedef struct { int stale, zeroed, below_mtu, vlan, removed; } Settings;

typedef struct {
    void *wine;
    char device[128], error[256];
    BYTE mac[6];
    Settings settings;
    ULONGLONG settings_read_at;
    int snapshot, buffer_size, timeout, is_immediate, timestamps, is_nonblocking;
    unsigned merged, small;
    HANDLE event, driver;
    volatile int is_detached;
    /* The driver's capture buffer. */
    SRWLOCK lock;
    Frame *first, *last;
    int buffered;
    /* The rest of the last read, the frame that the caller has, and whether that read left any. */
    Frame *unread, *current;
    int has_remainder;
} Pcap;

static struct {
    void *(*create)(const char *, char *);
    int (*set_snaplen)(void *, int), (*set_buffer_size)(void *, int), (*set_timeout)(void *, int);
    int (*activate)(void *), (*setfilter)(void *, void *);
    int (*compile)(void *, void *, const char *, int, UINT);
    int (*next_ex)(void *, Header **, BYTE **), (*sendpacket)(void *, const BYTE *, int);
    void (*freecode)(void *), (*breakloop)(void *), (*close)(void *);
    char *(*geterr)(void *);
} wine;

LONG NTAPI NtDelayExecution(BOOLEAN, const LONGLONG *);

static int fail(Pcap *p, int code, const char *why) {
    snprintf(p->error, sizeof p->error, "%s", why);
    return code;
}

static int check(Pcap *p, int result) {
    return result < 0 ? fail(p, result, wine.geterr(p->wine)) : result;
}

/* The adapter */

static Settings read_settings(void) {
    Settings s = {0};
    FILE *file = fopen(DIRECTORY "settings", "r");
    if (file) {
        fscanf(file, "%d %d %d %d %d", &s.stale, &s.zeroed, &s.below_mtu, &s.vlan, &s.removed);
        fclose(file);
    }
    return s;
}

/* A change of the settings restarts the adapter, which invalidates its handles. */
static int check_attached(Pcap *p) {
    if (GetTickCount64() - p->settings_read_at > 500) {
        Settings now = read_settings();
        if (memcmp(&now, &p->settings, sizeof now)) p->is_detached = 1;
        p->settings_read_at = GetTickCount64();
    }
    return p->is_detached ? fail(p, FAILED, "the adapter was removed") : 0;
}

/* Finds the MAC address, and writes the registry key that the adapter's driver would have. */
static int find_adapter(Pcap *p) {
    IP_ADAPTER_INFO all[32], *a = all;
    ULONG size = sizeof all;
    char key[128], vlan[16];
    if (strncmp(p->device, "\\Device\\NPF_", 12) || GetAdaptersInfo(all, &size)) return 0;
    while (a && _stricmp(a->AdapterName, p->device + 12)) a = a->Next;
    if (!a) return 0;
    memcpy(p->mac, a->Address, 6);
    sprintf(key, "SYSTEM\\CurrentControlSet\\Control\\Class\\"
                 "{4d36e972-e325-11ce-bfc1-08002be10318}\\%04lu", a->Index);
    sprintf(vlan, "%d", p->settings.vlan);
    const char *rsc = p->settings.stale || p->settings.zeroed ? "1" : "0";
    const char *values[] = {"VlanId", vlan, "*RscIPv4", rsc, "DriverDesc", "Stand-in Adapter",
                            "NetCfgInstanceId", a->AdapterName, NULL};
    for (const char **v = values; *v; v += 2)
        RegSetKeyValueA(HKEY_LOCAL_MACHINE, key, v[0], REG_SZ, v[1], strlen(v[1]) + 1);
    return 1;
}

static UINT get16(const BYTE *at) { return at[0] << 8 | at[1]; }
static void put16(BYTE *at, UINT value) { at[0] = value >> 8, at[1] = value; }

static UINT add(UINT sum, const BYTE *bytes, UINT length) {
    for (UINT i = 0; i < length; i++) sum += i % 2 ? bytes[i] : bytes[i] << 8;
    while (sum >> 16) sum = (sum & 0xffff) + (sum >> 16);
    return sum;
}

/* Sets the checksums that the packet would have if it ended after `length` bytes. */
static void set_checksums(BYTE *ip, BYTE *tcp, UINT length) {
    UINT total = get16(ip + 2), segment = length - (tcp - ip);
    put16(ip + 2, length), put16(ip + 10, 0), put16(tcp + 16, 0);
    put16(ip + 10, ~add(0, ip, tcp - ip));
    put16(tcp + 16, ~add(add(6 + segment, ip + 12, 8), tcp, segment));
    put16(ip + 2, total);
}

/* The test network passes large sends on whole, so they already have the size of merged segments.
 * Single segments get the valid checksums that they have on a wire. */
static void coalesce(Pcap *p, Frame *frame) {
    const Settings *s = &p->settings;
    BYTE *ip = frame->bytes + ETHERNET;
    if (frame->header.captured < ETHERNET + 40 || get16(ip - 2) != 0x800 || ip[9] != 6) return;
    BYTE *tcp = ip + (ip[0] & 15) * 4;
    UINT length = get16(ip + 2);
    if (length < tcp + 20 - ip || ETHERNET + length > frame->header.captured) return;
    if (length <= MTU && !(s->below_mtu && length > 200 && p->small++ % 2)) {
        set_checksums(ip, tcp, length);
    } else if (s->stale && !(s->zeroed && p->merged++ % 2)) {
        set_checksums(ip, tcp, length > MTU ? MTU : length / 2);
        NOTE("stale");
    } else {
        put16(ip + 10, 0), put16(tcp + 16, 0);
        NOTE("zeroed");
    }
}

/* The driver */

/* Npcap restores the tag that the adapter removed, after the filter has run. */
static void add_tag(Frame *frame, int vlan) {
    memmove(frame->bytes + 12 + TAG, frame->bytes + 12, frame->header.captured - 12);
    put16(frame->bytes + 12, 0x8100), put16(frame->bytes + 14, 3 << 13 | vlan);
    frame->header.captured += TAG, frame->header.length += TAG;
    NOTE("tagged");
}

static int size_of(const Frame *frame) { return (20 + frame->header.captured + 3) & ~3; }

static DWORD WINAPI drive(void *handle) {
    Pcap *p = handle;
    Header *header;
    BYTE *bytes;
    int result;
    while (!p->is_detached && (result = wine.next_ex(p->wine, &header, &bytes)) >= 0) {
        if (!result || header->captured < ETHERNET) continue;
        Frame *frame = malloc(sizeof *frame + header->captured + TAG);
        frame->next = NULL, frame->header = *header;
        memcpy(frame->bytes, bytes, header->captured);
        int is_received = memcmp(bytes + 6, p->mac, 6);
        if (is_received && (p->settings.stale || p->settings.zeroed)) coalesce(p, frame);
        if (is_received && p->settings.vlan) add_tag(frame, p->settings.vlan);
        AcquireSRWLockExclusive(&p->lock);
        if (p->buffered + size_of(frame) > p->buffer_size) {
            free(frame);
        } else {
            *(p->first ? &p->last->next : &p->first) = frame;
            p->last = frame, p->buffered += size_of(frame);
        }
        if (p->is_immediate || p->buffered >= MIN_TO_COPY) SetEvent(p->event);
        ReleaseSRWLockExclusive(&p->lock);
    }
    p->is_detached = 1;
    SetEvent(p->event);
    return 0;
}

/* A caller that waits although the last read left frames may sleep until its timeout. */
API HANDLE pcap_getevent(Pcap *p) {
    if (p->has_remainder) NOTE("stranded");
    return p->event;
}

/* A read clears the event, and does not set it again for the frames that it leaves. */
static int read_frames(Pcap *p) {
    if (p->unread) return 0;
    if (!p->driver) return fail(p, NOT_ACTIVATED, "the stand-in needs a filter");
    if (!p->is_nonblocking)
        WaitForSingleObject(pcap_getevent(p), p->timeout ? (DWORD)p->timeout : INFINITE);
    AcquireSRWLockExclusive(&p->lock);
    ResetEvent(p->event);
    Frame **end = &p->unread;
    for (int room = READ_SIZE; p->first && size_of(p->first) <= room; end = &(*end)->next) {
        *end = p->first, p->first = p->first->next;
        room -= size_of(*end), p->buffered -= size_of(*end);
    }
    *end = NULL, p->has_remainder = p->first != NULL;
    ReleaseSRWLockExclusive(&p->lock);
    if (p->has_remainder) NOTE("full-read");
    return check_attached(p);
}

static int submit(Pcap *p, const BYTE *bytes, UINT length) {
    if (!length || length > ETHERNET + MTU) return fail(p, FAILED, "invalid frame length");
    return check_attached(p) ? FAILED : check(p, wine.sendpacket(p->wine, bytes, length));
}

/* A send returns with the adapter's next interrupt, 250 microseconds later. */
static void wait_for_completion(void) { NtDelayExecution(FALSE, &(LONGLONG){-2500}); }

/* The library */

API const char *pcap_lib_version(void) {
    return "Npcap version 1.87, based on libpcap version 1.10.6 (64-bit time_t)";
}

API Pcap *pcap_create(const char *device, char *error) {
    HMODULE module = LoadLibraryA("C:\\windows\\system32\\wpcap.dll");
    if (!module) return strcpy(error, "cannot load wine's wpcap.dll"), NULL;
#define LOAD(name) wine.name = (void *)GetProcAddress(module, "pcap_" #name)
    LOAD(create), LOAD(set_snaplen), LOAD(set_buffer_size), LOAD(set_timeout), LOAD(activate);
    LOAD(setfilter), LOAD(compile), LOAD(next_ex), LOAD(sendpacket), LOAD(freecode);
    LOAD(breakloop), LOAD(close), LOAD(geterr);
    Pcap *p = calloc(1, sizeof *p);
    snprintf(p->device, sizeof p->device, "%s", device);
    p->snapshot = 262144, p->buffer_size = 1000000;
    p->event = CreateEventA(NULL, TRUE, FALSE, NULL);
    return p;
}

#define OPTION(name, field) API int pcap_set_##name(Pcap *p, int value) { \
    return p->wine ? fail(p, ACTIVATED, "the handle is active") : (p->field = value, 0); \
}
OPTION(snaplen, snapshot)
OPTION(buffer_size, buffer_size)
OPTION(timeout, timeout)
OPTION(immediate_mode, is_immediate)
OPTION(tstamp_type, timestamps)

static int activate(Pcap *p) {
    p->settings = read_settings();
    if (p->settings.removed || !find_adapter(p)) return fail(p, NO_SUCH_DEVICE, "no such adapter");
    if (!(p->wine = wine.create(p->device, p->error))) return FAILED;
    /* Linux passes on one block of this size for each timeout, so small blocks lose fewer frames. */
    wine.set_snaplen(p->wine, min(p->snapshot, 100000));
    wine.set_buffer_size(p->wine, p->buffer_size);
    wine.set_timeout(p->wine, 1);
    return check(p, wine.activate(p->wine));
}

API int pcap_activate(Pcap *p) {
    static LONG opening;
    if (InterlockedIncrement(&opening) > 1) NOTE("concurrent-open");
    int result = activate(p);
    InterlockedDecrement(&opening);
    return result;
}

API int pcap_compile(Pcap *p, void *program, const char *text, int optimise, UINT mask) {
    return p->wine ? check(p, wine.compile(p->wine, program, text, optimise, mask)) : NOT_ACTIVATED;
}

API int pcap_setfilter(Pcap *p, void *program) {
    if (p->driver) return fail(p, FAILED, "the stand-in takes only one filter");
    if (check(p, wine.setfilter(p->wine, program))) return FAILED;
    p->driver = CreateThread(NULL, 0, drive, p, 0, NULL);
    return 0;
}

API void pcap_freecode(void *program) { wine.freecode(program); }
API char *pcap_geterr(Pcap *p) { return p->error; }

API int pcap_setnonblock(Pcap *p, int value, char *error) {
    if (!p->wine) return strcpy(error, "the handle is not active"), NOT_ACTIVATED;
    p->is_nonblocking = value;
    return 0;
}

API int pcap_next_ex(Pcap *p, Header **header, BYTE **bytes) {
    int result = read_frames(p);
    if (result || !p->unread) return result;
    free(p->current);
    p->current = p->unread, p->unread = p->unread->next;
    *header = &p->current->header, *bytes = p->current->bytes;
    return 1;
}

API int pcap_dispatch(Pcap *p, int limit, void (*each)(void *, Header *, BYTE *), void *user) {
    Header *header;
    BYTE *bytes;
    int count = 0;
    do {
        int result = pcap_next_ex(p, &header, &bytes);
        if (result != 1) return result;
        each(user, header, bytes);
    } while (++count != limit && p->unread);
    return count;
}

API int pcap_sendpacket(Pcap *p, const BYTE *bytes, int length) {
    if (submit(p, bytes, length)) return FAILED;
    wait_for_completion();
    return 0;
}

/* Returns the bytes of the queue before the first frame that failed. */
API UINT pcap_sendqueue_transmit(Pcap *p, SendQueue *queue, int is_synchronised) {
    UINT done = 0;
    Header header;
    if (is_synchronised) return fail(p, 0, "the stand-in does not replay timestamps");
    fail(p, 0, "the queue is malformed");
    while (queue->length - done >= sizeof header) {
        memcpy(&header, queue->buffer + done, sizeof header);
        UINT start = done + sizeof header;
        if (header.captured > queue->length - start) break;
        if (submit(p, queue->buffer + start, header.captured)) break;
        if (done) NOTE("batch");
        done = start + header.captured;
    }
    wait_for_completion();
    return done;
}

static void free_all(Frame *frame) {
    for (Frame *next; frame; frame = next) next = frame->next, free(frame);
}

API void pcap_close(Pcap *p) {
    if (p->driver) {
        p->is_detached = 1;
        do wine.breakloop(p->wine); while (WaitForSingleObject(p->driver, 100) == WAIT_TIMEOUT);
        CloseHandle(p->driver);
    }
    if (p->wine) wine.close(p->wine);
    CloseHandle(p->event);
    free_all(p->first), free_all(p->unread), free(p->current), free(p);
}
