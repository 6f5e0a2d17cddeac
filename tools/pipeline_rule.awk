# Finds the calls that bypass the request pipeline: awk -f tools/pipeline_rule.awk FILE...
#
# The files are the C sources of src/node. A step is a function that checks a permission, applies a
# rate limit, waits for a read index or proposes a write. So is every function of node/call that
# calls a step, directly or not: a new wrapper needs no entry anywhere to be seen. The pipeline is
# the files directly in node/call. Any other file may use only the steps that
# tools/pipeline_exceptions allows it.

# Returns the line without comments and string literals.
function code_of(line,  code) {
    if (in_comment)
        line = "/*" line
    in_comment = 0
    while (match(line, /\/\*|"([^"\\]|\\.)*"|'([^'\\]|\\.)'/)) {
        code = code substr(line, 1, RSTART - 1) " "
        in_comment = substr(line, RSTART, 1) == "/"
        line = substr(line, RSTART + RLENGTH)
        if (!in_comment)
            continue
        if (!index(line, "*/"))
            return code
        line = substr(line, index(line, "*/") + 2)
        in_comment = 0
    }
    return code line
}

# A line that starts in column one names a file, and the indented lines below it name functions.
function read_exceptions(  line, word, file, n, i) {
    while ((getline line < EXCEPTIONS) > 0) {
        sub(/ *#.*/, "", line)
        n = split(line, word, " ")
        if (line ~ /^[^ ]/)
            file = word[1]
        for (i = line ~ /^ / ? 1 : 2; i <= n; i++)
            allowed[file, word[i]] = 1
    }
}

# A static function is known by its file and its name.
function name_in(file, name) {
    return (file, name) in is_static ? file ":" name : name
}

# An API below node/call may use the entry points like any protocol, without becoming a step.
function add_wrappers(  pair, word, grown) {
    do {
        grown = 0
        for (pair in calls) {
            split(pair, word, SUBSEP)
            if (word[2] in step && !(word[1] in step) &&
                (word[1] in of_pipeline || !(("*", word[2]) in allowed)))
                grown = step[word[1]] = 1
        }
    } while (grown)
}

BEGIN {
    EXCEPTIONS = "tools/pipeline_exceptions"
    read_exceptions()
    split("machine_permits auth_may auth_admin auth_login limit_take", word, " ")
    for (i in word)
        step[word[i]] = 1
    # Background work uses these too. They are steps only where they act for a call.
    split("replica_propose replica_propose_planned forward_await_read_index", word, " ")
    for (i in word)
        step[word[i]] = needs_call[word[i]] = 1
}

FNR == 1 {
    file = substr(FILENAME, length("src/node/") + 1)
    seen[file] = 1
    own = file ~ /^call\//
    in_pipeline = file ~ /^call\/[^\/]*$/
}

{
    code = code_of($0)
    if (code ~ /^[a-z]/ && match(code, /[a-z_0-9]+\(/)) {
        current = substr(code, RSTART, RLENGTH - 1)
        if (code ~ /^static/)
            is_static[file, current] = 1
        else
            home[current] = file
        if (in_pipeline)
            of_pipeline[name_in(file, current)] = 1
    }
    if (code ~ /^[{}]/)
        in_body = code ~ /^\{/
    for_call = code ~ /call->waiter/
    gsub(/(\.|->)[a-z_0-9]+/, "", code)
    for (i = split(code, word, /[^A-Za-z_0-9]+/); i > 0; i--) {
        name = name_in(file, word[i])
        if (name in needs_call && !for_call)
            continue
        if (own && in_body)
            calls[name_in(file, current), name] = 1
        if (!in_pipeline && !((file, name) in used))
            used[file, name] = FNR
    }
}

END {
    add_wrappers()
    for (pair in used) {
        split(pair, word, SUBSEP)
        # A subfolder of node/call answers for a step once, where it calls the pipeline.
        if (!(word[2] in step) || word[2] ~ /:/ ||
            (word[1] ~ /^call\// && home[word[2]] ~ /^call\/.*\//))
            continue
        needed[pair] = 1
        if (!(pair in allowed) && !(("*", word[2]) in allowed))
            print "src/node/" word[1] ":" used[pair] ": " word[2] \
                " bypasses the request pipeline; see pipeline.h"
    }
    for (pair in allowed) {
        split(pair, word, SUBSEP)
        if (word[1] in seen && !(pair in needed))
            print EXCEPTIONS ": remove src/node/" word[1] " " word[2] \
                ", which is no longer needed"
    }
}
