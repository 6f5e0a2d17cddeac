# make             build ./confman, fully optimized; V=1 shows the commands, CC=clang selects the compiler
# make run         install what is missing, build quickly, and run one node with its data in ./data
# make demo        the same, but three members with sample data and three small applications
# make test        install what is missing, and run the unit, black-box and short cluster tests
# make check       the rest of CI: slow tests, linters, sanitizers, new seeds, and a quarter of what is costly
#                  In every stage of tests: LIST=1 prints the steps, STEP=name runs one, RESUME=1 skips those that passed
# make lint        the linters and type checkers alone, with clang's analyzer: 15 minutes
# make tidy        the house rules: layers, purity, sizes, headers, complexity
# make unit        the unit tests under AddressSanitizer and UBSan; T=kv_put runs those named so
# make stories     rewrite what tests/story expects; review the diff before you commit it
# make server      the black-box suite alone; S=vault runs one subject, T=etcdctl the tests named so
# make cluster     clusters of processes: faults, restarts, lost disks; T=restore runs the tests named so
# make fuzz        fuzz every decoder for SECONDS=60 each; T=http1 runs one
# make sim         whole clusters in a false world for SECONDS=60; SEED=7 replays one, step by step
# make mutants     puts known bugs into the code, one at a time: a simulator or a test has to find each; T=name
# make race        unit tests and the black-box suite under ThreadSanitizer
# make compat      each release's data, a rolling upgrade, the last release's examples; STEP=manual T=name select
# make compare AGAINST=COMMIT   every route and verb must behave as in that commit or binary; T=vault selects
# make page        the page at /ui/ in Chromium: main paths, accessibility; PICTURES=DIR saves screenshots
# make conformance the black-box suite, and those of packaged clients, on Debian's etcd and ./confman
# make arm64       cross-compile build/arm64/confman, and test it under qemu
# make formal      spin checks the model of Raft: minutes; T=ask_early runs one search
# make soak        what takes long: costly tests, sanitizers, long random runs, fuzzing; PART=2 runs 25 minutes of it
# make bench       ./confman beside Debian's etcd on this machine; NODES=3: clusters of both
# make bench AGAINST=PROGRAM   the same beside another build of confman, or another etcd
# make cover       line coverage by folder, of the unit tests and all black-box and cluster tests
# make libconfman  the C client library: build/lib/libconfman.so and .a
# make install     binary, library, systemd unit, man page, completions under DESTDIR and PREFIX (/usr/local)
# make uninstall   take that away again; data and settings stay
# make deb         Debian packages of the server and the library, in build/deb
# make dist        in build/: a tarball of HEAD that builds without git, and a binary archive
# make release     run make dist, and record HEAD in the table of releases
# make docs        what is made from tables: docs/reference, the man page
# make site        the manual as a static site with search, in build/site; checks its links
# make format      lay out the C code by .clang-format
# make clean       delete what was built
# make help        print this
MODE  ?= release
CC_fuzz = clang-14
CC_tsan = clang-14
CC_arm64 = aarch64-linux-gnu-gcc --sysroot=build/sysroot-arm64
CC     = $(or $(CC_$(MODE)),gcc)
# `make check` sets WERROR=-Werror. A new warning of another compiler must not stop a user's build.
WARN   = -std=c11 -D_GNU_SOURCE -Wall -Wextra $(WERROR) -Wshadow -Wconversion -Wstrict-prototypes \
         -Wmissing-prototypes -Wvla -Wpointer-arith -Wcast-qual -Wundef -Wformat=2 -Wswitch-enum \
         -Wimplicit-fallthrough
# For x86, gcc clears and copies structs with `rep`, which is slow to start; libc's functions are not.
STRINGS      := $(shell f=-mstringop-strategy=libcall; \
                        $(CC) $$f -E -x c /dev/null >/dev/null 2>&1 && echo $$f)
# Members must compute the same results on every processor, so others get x86's signed char, and
# round a product before they add it.
LIKE_X86     := $(if $(filter x86_64-%,$(shell $(CC) -dumpmachine)),,-fsigned-char -ffp-contract=off)
FLAGS_release = -O2 -g -D_FORTIFY_SOURCE=2 -fstack-protector-strong $(STRINGS)
FLAGS_arm64   = $(FLAGS_release) -g1
FLAGS_lto     = $(FLAGS_release) -flto=auto -g1 -ffunction-sections
# Places frequently used functions together, if the linker supports such a script.
LAYOUT_lto    = $(shell f=-Wl,-T,tools/hot.ld; echo 'int main(void) { return 0; }' | \
                        $(CC) $(LDFLAGS) $$f -x c - -o $@.probe 2>/dev/null && echo $$f; rm -f $@.probe)
# For `make run` and `make test`. Only the layers that loop over bytes and keys are optimized at all.
FLAGS_quick   = -g1 -fstack-protector-strong $(if $(filter $(INNER),$@),-Og -D_FORTIFY_SOURCE=2,-O0)
INNER         = $(if $(filter %_test.o,$@),,$(foreach layer,base wire io core,$O/src/$(layer)/%))
# The tests start thousands of processes. A position-independent build would relocate sanitizer data
# at every start, and the leak check would scan 16 MB of data for UBSan's messages at every exit. So
# undefined behaviour traps, which is reported as ILL with a backtrace; UBSAN= brings the messages back.
UBSAN         = -fsanitize-undefined-trap-on-error
FLAGS_asan    = -Og -g1 -fsanitize=address,undefined -fno-sanitize-recover=all -fno-omit-frame-pointer \
                $(UBSAN) -fno-pie -no-pie $(if $(wildcard /usr/bin/ld.gold),-fuse-ld=gold)
FLAGS_tsan    = -O0 -g1 -fsanitize=thread
FLAGS_cov     = -O0 -g --coverage -fprofile-update=atomic -fdata-sections
FLAGS_fuzz    = -O1 -g -fsanitize=fuzzer-no-link,address,undefined -fno-sanitize-recover=all
O      = build/$(MODE)
CFLAGS = -pipe $(WARN) $(LIKE_X86) $(FLAGS_$(MODE)) $(DEFINES) -Isrc -I$O/gen -MMD -MP
LIBS   = $(LDFLAGS) -lnghttp2 -lssl -lcrypto -ljansson -lwslay -lyaml -lexpat -lz -lzstd -lcrypt -lpcre2-8 -lmaxminddb -lpthread -lm
PREFIX ?= /usr/local
LIBDIR ?= $(PREFIX)/lib
UNITDIR ?= $(PREFIX)/lib/systemd/system
BASHDIR = share/bash-completion/completions
ZSHDIR ?= share/zsh/site-functions
FISHDIR = share/fish/vendor_completions.d
JOBS   = $(if $(filter -j%,$(MAKEFLAGS)),,-j$(shell nproc))
# $(call step,WHAT) starts a command: it prints one short line, or with V=1 the command itself.
ifeq ($(V),1)
step =
else ifneq ($(findstring s,$(firstword -$(MAKEFLAGS))),)
step = @
else
step = @echo '  $1 $(patsubst $O/%,%,$@)' &&
endif
COMPILE = $(call step,CC ) mkdir -p $(@D) && $(CC) $(CFLAGS) -c -o $@ $<
LINK    = $(call step,LD ) $(CC) $(CFLAGS) $(LAYOUT_$(MODE)) -o $@ $(filter-out %.ld,$^)

ONLY  ?= src
SRC  := $(shell find $(ONLY) -name '*.c' ! -name '*_test.c' ! -name '*_fuzz.c' ! -name main.c)
TEST := $(shell find $(ONLY) -name '*_test.c') tests/sim/linear_test.c
FUZZ := $(shell find $(ONLY) -name '*_fuzz.c')
# Made from proto/: the protobuf codec, before anything that includes it.
PROTO := $(basename $(notdir $(wildcard proto/*.proto)))
GEN    = $(PROTO:%=$O/gen/wire/protobuf/%_pb)
OBJ    = $(SRC:%.c=$O/%.o) $(addsuffix .o,$(if $(findstring wire/protobuf,$(SRC)),$(GEN)))
# What a decoder may need: fuzz targets link nothing that touches the outside world.
PURE  = $(filter-out $O/src/io/% $O/src/checker/% $O/src/node/% $O/src/cli/% $O/src/agent/% $O/src/libconfman/%,$(OBJ)) \
        $(filter %/libconfman/decode.o %/libconfman/cache.o $O/src/io/x509/%,$(OBJ))
runner = $(patsubst %.c,$O/%.o,$(wildcard tests/$1/*.c))

all: confman
# The server is optimized across files, which saves about 7% of its CPU and takes half a minute at
# each link. It has debug information for backtraces alone. BUILD=release has all, and links at once.
BUILD ?= lto
BINARY = build/$(BUILD)/confman
binary:
	@tools/deps.sh --check build
	+@$(MAKE) --no-print-directory $(JOBS) MODE=$(BUILD) O=build/$(BUILD) $(BINARY)
confman: binary
	@cmp -s $(BINARY) $@ || { cp $(BINARY) $@.new && mv $@.new $@; } # one may be running
$O/confman: $(OBJ) $O/src/main.o ; $(LINK) $(LIBS)
# For the binary archive, which carries some libraries in lib/ (tools/archive.sh). nghttp2 is linked
# in and hidden instead, because the system's libcurl needs the system's version of it.
$O/confman-dist: $(OBJ) $O/src/main.o
	$(LINK) -Wl,-rpath,'$$ORIGIN/../lib',--exclude-libs,ALL $(LIBS:-lnghttp2=-l:libnghttp2.a)
$O/confman $O/confman-dist: tools/hot.ld
$O/unit: $(OBJ) $(TEST:%.c=$O/%.o) $O/tests/sim/linear.o $O/tests/unit_main.o ; $(LINK) $(LIBS)
$O/story $O/perf: $O/%: $(OBJ) ; $(LINK) $(LIBS)
# JSON Schema's own test suite: schema_suite DIR.
$O/schema_suite: $(filter $O/src/base/% $O/src/wire/jdoc/% $O/src/wire/protobuf/% $O/src/core/pattern/% $O/src/core/schema/%,$(OBJ))
	$(LINK) $(LIBS)
$O/schema_suite: $(call runner,schema)
# tests/crash has a disk of its own.
$O/crash: $(filter-out $O/src/io/file/file.o,$(OBJ)) ; $(LINK) $(LIBS)
# Clients of a server that speaks Consul's API: see its head.
$O/askers: $(filter $O/src/base/%,$(OBJ)) $(call runner,perf/askers) ; $(LINK)
# Checks a history written by a test: linear FILE...
$O/linear: $(filter $O/src/base/%,$(OBJ)) $(addprefix $O/tests/sim/,linear.o linear_main.o)
	$(LINK)
# Many subscribers of /v1/subscribe and a publisher: see its head.
$O/subscribers: $(filter $O/src/base/%,$(OBJ)) $(call runner,push) ; $(LINK) -lssl -lcrypto
# The least that a server can do for them.
$O/bare_push: $(filter $O/src/base/%,$(OBJ)) $(call runner,perf/bare_push) ; $(LINK) -lssl -lcrypto
# Raft alone, with nothing else that could go wrong.
$O/sim_raft: $(filter $O/src/base/% $O/src/core/raft/%,$(OBJ)) ; $(LINK)
$O/sim_raft: $(call runner,sim/raft)
# The judges of a rollout's outcomes, on made-up traffic.
OUTCOME_OF = base wire/jdoc wire/json core/outcome
$O/sim_outcome: $(filter $(OUTCOME_OF:%=$O/src/%/%),$(OBJ)) ; $(LINK) $(LIBS)
$O/sim_outcome: $(call runner,sim/outcome)
# Whole regions: the state machine over a list in Raft's place.
REGION_OF = base wire/hcl wire/jdoc wire/json wire/protobuf \
            $(addprefix core/,account alarm arrival auth bearer env flag flagset journal keys kv \
                              lease limit lock machine mount outcome pattern policy project \
                              region secret usage)
$O/sim_region: $(filter $(REGION_OF:%=$O/src/%/%),$(OBJ)) ; $(LINK) $(LIBS)
$O/sim_region: $(call runner,sim/region)
# libconfman. Position-independent objects of its own mode; nothing leaves it but confman_*. The
# static one is one object, so that its insides cannot meet anybody else's names.
FLAGS_lib = -O2 -g -D_FORTIFY_SOURCE=2 -fstack-protector-strong -fPIC -fvisibility=hidden \
            -ffunction-sections -fdata-sections
LIB      = $(patsubst %.c,$O/%.o,$(foreach d,$(LIB_OF),$(wildcard src/$d/*.c)))
LIB_OF   = base libconfman core/balance core/flag core/mesh core/pattern io/file io/loop io/monitor io/tcp io/tls wire/grpc wire/http \
           wire/http2 wire/jdoc wire/protobuf
LIB_SRC  = $(filter-out %_test.o %_fuzz.o,$(LIB)) $(addsuffix .o,$(GEN))
LIB_USES = -lnghttp2 -lssl -lcrypto -lz -lpcre2-8 -lpthread -lm
SOVERSION = 0
VERSION  = $(shell sed -n 's/.*CONFMAN_VERSION "\(.*\)"/\1/p' src/base/version.h)
LIBRARY  = build/lib/libconfman.so.$(SOVERSION) build/lib/libconfman.a
# tests/client/driver.c with the library of any mode in it: for sanitizers.
$O/tests/client/driver.o: CFLAGS += -Isrc/libconfman -Wno-conversion
$O/driver: $(LIB_SRC) $O/tests/client/driver.o ; $(LINK) $(LIB_USES)
libconfman: ; +@$(MAKE) --no-print-directory $(JOBS) MODE=lib $(LIBRARY)
# nodelete: a name lookup can outlive its client, so dlclose must not unmap the code.
build/lib/libconfman.so.$(SOVERSION): $(LIB_SRC)
	$(call step,LD ) $(CC) -shared -o $@ $^ -Wl,-soname,$(@F),--gc-sections,-z,defs,-z,now,-z,nodelete \
		$(LIB_USES)
	@ln -sf $(@F) build/lib/libconfman.so
build/lib/libconfman.a: $(LIB_SRC)
	@ld -r -o build/lib/libconfman.o $^
	@objcopy --localize-hidden build/lib/libconfman.o
	@rm -f $@ && ar rcs $@ build/lib/libconfman.o
# Whole nodes; the outside world is false, and so is the clock of log lines. Of io only TLS is left,
# which nobody uses there.
FALSE = $(addprefix $O/src/,io/file/% io/loop/% io/tcp/% io/udp/% io/thread/% io/monitor/% \
        io/slab/% node/params/slog.o cli/% agent/% libconfman/%)
$O/sim_world: $(filter-out $(FALSE),$(OBJ)) $O/tests/sim/linear.o
	$(LINK) -Wl,--wrap=alloc_heap $(LIBS)
$O/sim_world: $(call runner,sim/world)
# Checks of services while leaders change, and the registry without a quorum, in the same world.
$O/sim_service $O/sim_partition: $(filter-out $(FALSE),$(OBJ)) $O/tests/sim/linear.o
	$(LINK) -Wl,--wrap=alloc_heap $(LIBS)
$O/sim_service: $(filter-out %/main.o,$(call runner,sim/world)) $(call runner,sim/service)
$O/sim_partition: $(filter-out %/main.o,$(call runner,sim/world)) $(call runner,sim/partition)
# Rollouts, in the same world; their requests to Prometheus and hooks are false, too.
$O/sim_rollout: $(filter-out $(FALSE),$(OBJ)) $O/tests/sim/linear.o
	$(LINK) -Wl,--wrap=alloc_heap,--wrap=fetch_do $(LIBS)
$O/sim_rollout: $(filter-out %/main.o,$(call runner,sim/world)) $(call runner,sim/rollout)
# Three regions of whole nodes, in the same world. The seal key and all random bytes come from the seed.
$O/sim_federation: $(filter-out $(FALSE),$(OBJ)) $O/tests/sim/linear.o
	$(LINK) -Wl,--wrap=alloc_heap,--wrap=RAND_bytes,--wrap=cipher_key_file $(LIBS)
$O/sim_federation: $(filter-out %/main.o,$(call runner,sim/world)) $(call runner,sim/federation)
$O/story: $(call runner,story)
$O/crash: $(call runner,crash)
$O/perf: $(call runner,perf)
# Loops over empty arrays add 0 to a null pointer, which only clang reports. gcc's ASan build still
# checks this folder for pointer overflows.
build/fuzz/src/core/region/%.o: CFLAGS += -fno-sanitize=pointer-overflow
$O/%_fuzz: $O/%_fuzz.o $(PURE)
	$(LINK) -fsanitize=fuzzer $(LIBS)
$O/%.o: %.c $O/compiler | $(addsuffix .h,$(GEN)) ; $(COMPILE)
$O/gen/wire/protobuf/%_pb.o: $O/gen/wire/protobuf/%_pb.c $O/compiler ; $(COMPILE)
# Objects of two compilers cannot be linked together, so a change of CC rebuilds them all.
$O/compiler: always
	@mkdir -p $(@D) && { echo '$(CC)' | cmp -s - $@ || echo '$(CC)' >$@; }
$O/gen/wire/protobuf/%_pb.h $O/gen/wire/protobuf/%_pb.c: proto/%.proto tools/protogen.py
	@python3 tools/protogen.py $< $(@D)
# Written only when the commit is another one.
$O/gen/cli/commit.h: always
	@mkdir -p $(@D) && line="#define CONFMAN_COMMIT \"$$(tools/commit.sh)\"" && \
		{ echo "$$line" | cmp -s - $@ || echo "$$line" >$@; }
$O/src/cli/version.o: $O/gen/cli/commit.h
# The web UI and the manual are embedded in the binary. The reference pages are embedded as they are
# committed: no rule here makes them, so the binary does not depend on its own output.
$O/gen/node/call/rest/page_files.h: tools/embed.py tools/manual.py \
	$(wildcard web/* docs/* docs/*/* docs/*/*/* sdk/*/README.md)
	@python3 tools/embed.py web docs $@
$O/src/node/call/rest/page.o: $O/gen/node/call/rest/page_files.h
# So does the description of the REST API.
$O/gen/node/rest/openapi_text.h: tools/openapi.py src/base/err.def src/base/version.h \
		$(wildcard src/api/rest/*.def src/api/rest/spec/*)
	@python3 tools/openapi.py src $@
$O/src/node/rest/openapi.o: $O/gen/node/rest/openapi_text.h
# All fuzz targets in one, without a fuzzer, for the normal check.
TARGETS = $(patsubst %_fuzz.c,%,$(notdir $(FUZZ)))
$O/replay/%_fuzz.o: %_fuzz.c $O/compiler | $(addsuffix .h,$(GEN))
	$(COMPILE) -DLLVMFuzzerTestOneInput=fuzz_$(patsubst %_fuzz.c,%,$(<F))
$O/tests/replay.o: CFLAGS += -DTARGETS="$(foreach t,$(TARGETS),X($t))"
$O/tests/replay.o: $(FUZZ)
$O/replay/run: $(FUZZ:%.c=$O/replay/%.o) $O/tests/replay.o $(PURE) ; $(LINK) $(LIBS)
objects: $(OBJ)
fuzzers: $(FUZZ:%.c=$O/%)

run demo: BUILD = quick
run demo:
	@tools/deps.sh run
	+@$(MAKE) --no-print-directory BUILD=$(BUILD) all
	@contrib/$@

# The stages of tests/steps/table.txt.
STEPS = tests/py -m steps $@ $(foreach name,$(STEP),'$(name)') $(PART:%=--part %) \
        $(if $(RESUME),--resume) $(if $(LIST),--list) $(SHARE:%=--share %) $(SEED:%=--seed %) \
        $(SECONDS:%=--seconds %)
test check soak conformance:
	@tools/deps.sh $@
	@$(STEPS)
mutants compat:
	@tools/deps.sh check
	@SELECT='$(T)' $(STEPS)
arm64:
	@tools/deps.sh arm64
	@tools/sysroot.sh arm64 build/sysroot-arm64
	@$(STEPS)
# A failed test does not prevent the table.
cover:
	@tools/deps.sh check
	@$(STEPS); status=$$?; CONFMAN_COVER_DUMP=1 build/cov/confman version >/dev/null; \
		tests/py tests/cover/table.py build/cov | tee build/steps/cover/table.md; exit $$status
tidy:
	+@$(MAKE) --no-print-directory $(JOBS) MODE=release objects
	@tools/tidy.sh
lint:
	+@$(MAKE) --no-print-directory $(JOBS) MODE=release objects
	@tools/deps.sh check
	@tools/lint.sh
unit:
	+@$(MAKE) --no-print-directory $(JOBS) MODE=asan build/asan/unit
	@build/asan/unit $(T)
stories:
	+@$(MAKE) --no-print-directory $(JOBS) MODE=asan build/asan/story
	@build/asan/story --rewrite && git diff --stat -- tests/story
PYTEST = tests/py -m pytest -q -n $(shell echo $$(($$(nproc) + 2)))
server cluster: all
	@tools/deps.sh check
	+@$(MAKE) --no-print-directory $(JOBS) build/release/linear build/release/subscribers
	@$(PYTEST) -m '$(if $(filter server,$@),not )cluster and not soak' $(S:%=tests/%) -k '$(T)'
fuzz:
	@tools/deps.sh check
	+@$(MAKE) --no-print-directory $(JOBS) MODE=fuzz fuzzers
	@tests/run_fuzz.sh $(or $(SECONDS),60) $(T)
sim:
	+@$(MAKE) --no-print-directory $(JOBS) MODE=asan build/asan/sim_world
	@build/asan/sim_world $(if $(SEED),--seed $(SEED) --trace,--first $$(date +%s) \
		--seconds $(or $(SECONDS),60))
race: libconfman
	@tools/deps.sh check
	+@$(MAKE) --no-print-directory $(JOBS) MODE=tsan build/tsan/unit build/tsan/confman \
		build/tsan/driver
	@build/tsan/unit $(T)
	@tests/sanitized.sh tsan $(PYTEST) -m 'not cluster and not soak'
compare:
	@tools/deps.sh check
	+@$(MAKE) --no-print-directory $(JOBS) MODE=quick build/quick/confman
	@CONFMAN_BIN=build/quick/confman tests/py tests/compat/compare.py --against '$(AGAINST)' -k '$(T)'
page: all
	@tools/deps.sh check
	@PICTURES='$(PICTURES)' tests/py tests/web/run.py $(T)
formal:
	@tools/deps.sh soak
	@tests/formal/run $(T)
bench: all
	@tools/deps.sh bench
	@tools/clients.sh bench
	+@$(MAKE) --no-print-directory $(JOBS) build/release/perf build/release/subscribers \
		build/release/askers build/release/bare_push build/release/driver
	@tests/perf/run $(if $(NODES),--nodes $(NODES)) $(if $(AGAINST),--against $(AGAINST))
ifndef AGAINST
	@tests/py tests/perf/valkey.py
	@tests/py tests/perf/nodes.py
	@tests/py tests/perf/burst.py
	@tests/py tests/perf/views.py
	@tests/py tests/perf/flag_readers.py
	@tests/py tests/perf/command_line.py
	@tests/py tests/perf/vault_work.py
	@tests/py tests/perf/features.py
	@tests/py tests/delivery/push.py --measure
	@tests/py tests/perf/fleet.py
	@tests/py tests/perf/fleet.py --plain
	@tests/py tests/perf/rollouts.py
	@tests/py tests/perf/outcomes.py
	@tests/py tests/perf/imports.py
	@tests/py tests/perf/large_change.py
	@tests/py tests/perf/handshakes.py
	@tests/py tests/perf/threads.py
	@tests/py tests/perf/lookups.py
	@tests/sink/peers.sh && tests/py tests/perf/sinks.py
	@tests/py tests/perf/services.py
	@tests/py tests/perf/turns.py
	@tests/py tests/perf/xds.py
	@tests/py tests/perf/vault.py
	@tests/py tests/perf/certificates.py
	@tests/py tests/perf/region_speed.py
	@tests/py tests/perf/counters.py
	@tests/py tests/perf/shards.py
	@tests/py tests/perf/projects.py
	@tests/py tests/perf/large.py
	@tests/py tests/perf/growth.py
	@tests/py tests/perf/delivery.py
	@tests/py tests/perf/flagd.py $(if $(FLAGD),--flagd $(FLAGD))
	@tests/py tests/perf/eureka.py
	@tests/sdk/drivers/c/build.sh && for language in python go java node dotnet; do \
		sdk/$$language/build.sh || exit 1; done
	@tests/py tests/perf/sdk_changes.py
endif
build/cov/confman: build/cov/tests/cover/counters.o tests/cover/counters.ld
build/cov/confman: LAYOUT_cov = -Wl,-T,tests/cover/counters.ld,--wrap=__gcov_exit
build/cov/tests/cover/counters.o: FLAGS_cov = -DCOUNTERS_FILE='"$(CURDIR)/build/cov/counters"'
# Every path may have spaces in it.
ROOT = $(DESTDIR)$(PREFIX)
INSTALLED = "$(ROOT)/bin/confman" "$(ROOT)/include/confman.h" "$(ROOT)/share/man/man1/confman.1" \
            "$(DESTDIR)$(LIBDIR)/libconfman.so.$(SOVERSION)" "$(DESTDIR)$(LIBDIR)/libconfman.so" \
            "$(DESTDIR)$(LIBDIR)/libconfman.a" "$(DESTDIR)$(LIBDIR)/pkgconfig/libconfman.pc" \
            "$(DESTDIR)$(UNITDIR)/confman.service" "$(ROOT)/$(BASHDIR)/confman" \
            "$(DESTDIR)$(UNITDIR)/confman-agent.service" "$(ROOT)/lib/sysusers.d/confman.conf" \
            "$(ROOT)/$(ZSHDIR)/_confman" "$(ROOT)/$(FISHDIR)/confman.fish"
install: binary libconfman
	install -D -m 755 $(BINARY) "$(ROOT)/bin/confman"
	install -D -m 644 build/lib/libconfman.so.$(SOVERSION) "$(DESTDIR)$(LIBDIR)/libconfman.so.$(SOVERSION)"
	ln -sf libconfman.so.$(SOVERSION) "$(DESTDIR)$(LIBDIR)/libconfman.so"
	install -m 644 build/lib/libconfman.a "$(DESTDIR)$(LIBDIR)/libconfman.a"
	install -D -m 644 src/libconfman/confman.h "$(ROOT)/include/confman.h"
	sed 's:@PREFIX@:$(PREFIX):; s:@LIBDIR@:$(LIBDIR):; s:@VERSION@:$(VERSION):' \
		src/libconfman/libconfman.pc.in | \
		install -D -m 644 /dev/stdin "$(DESTDIR)$(LIBDIR)/pkgconfig/libconfman.pc"
	sed 's:/usr/bin/:$(PREFIX)/bin/:' contrib/confman.service | \
		install -D -m 644 /dev/stdin "$(DESTDIR)$(UNITDIR)/confman.service"
	sed 's:/usr/bin/:$(PREFIX)/bin/:' contrib/confman-agent.service | \
		install -D -m 644 /dev/stdin "$(DESTDIR)$(UNITDIR)/confman-agent.service"
	install -D -m 644 contrib/confman.sysusers "$(ROOT)/lib/sysusers.d/confman.conf"
	install -D -m 644 docs/confman.1 "$(ROOT)/share/man/man1/confman.1"
	$(BINARY) completion bash | install -D -m 644 /dev/stdin "$(ROOT)/$(BASHDIR)/confman"
	$(BINARY) completion zsh | install -D -m 644 /dev/stdin "$(ROOT)/$(ZSHDIR)/_confman"
	$(BINARY) completion fish | install -D -m 644 /dev/stdin "$(ROOT)/$(FISHDIR)/confman.fish"
	@test -n "$(DESTDIR)" || ldconfig # so that programs find the library
	@test -n "$(DESTDIR)" || ! command -v systemd-sysusers >/dev/null || \
		SYSTEMD_NSS_DYNAMIC_BYPASS=1 systemd-sysusers - <contrib/confman.sysusers # see confman.postinst
uninstall:
	rm -f $(INSTALLED)
	@test -n "$(DESTDIR)" || ldconfig
deb:
	@tools/deps.sh deb
	@tools/deb.sh
dist:
	@mkdir -p build
	git archive --prefix=confman-$(VERSION)/ -o build/confman-$(VERSION).tar.gz HEAD
	@tools/deps.sh --check build
	+@$(MAKE) --no-print-directory $(JOBS) MODE=$(BUILD) O=build/$(BUILD) $(BINARY)-dist
	@tools/archive.sh $(BINARY)-dist build/confman-$(VERSION)-linux-$$(uname -m).tar.gz
release:
	+@tools/release.sh $(MAKE) --no-print-directory dist
DOCS = parameters metrics rest errors peer region push cli etcd-flags
docs: all
	@mkdir -p docs/reference
	@for d in $(DOCS); do ./confman docs $$d >docs/reference/$$d.md || exit 1; done
	@for d in limits keys; do python3 tools/reference.py $$d >docs/reference/$$d.md || exit 1; done
	@./confman docs man >docs/confman.1
site:
	@tools/deps.sh site
	@tools/make_site.py build/site
format:
	@tools/deps.sh format
	clang-format-14 -i $$(git ls-files '*.c' '*.h')
help: ; @sed -n 's/^# \(make\|  \)/\1/p' Makefile
clean: ; rm -rf build confman
.PHONY: all binary libconfman objects fuzzers run demo test check tidy lint unit stories server cluster fuzz mutants race compat compare page conformance arm64 formal soak bench cover install uninstall deb \
        dist release docs site format help clean always
# What is generated is kept, also when a build stops half-way.
.SECONDARY:
# Without make's own rules, which it would try on every source and header.
.SUFFIXES:
# Of this mode alone: a make of another one may be writing its own.
-include $(shell find $O -name '*.d' 2>/dev/null)
