# shellcheck shell=bash
# Fetches and builds the suites of run.sh. The downloaded copies are changed only so that they take
# the server's address and login from AMQP_URL, and do not depend on its name.

# Usage: once FOLDER COMMAND...
# Runs the command in an empty folder of the cache, unless it has succeeded there with the same
# definition, arguments and input files.
once() {
  local folder=${cache:?}/$1 inputs word
  shift
  inputs=$(
    declare -f "$1" || true
    for word; do if [[ $word == /* && -f $word ]]; then cat "$word"; else echo "$word"; fi; done
  )
  mkdir -p "$cache"
  (
    flock 9
    if [[ -f $folder/made-from.txt && $(< "$folder/made-from.txt") == "$inputs" ]]; then exit; fi
    rm -rf "$folder"
    mkdir "$folder"
    cd "$folder" || exit
    "$@" >&2 9>&-
    echo "$inputs" > made-from.txt
  ) 9> "$folder.lock"
}

environment() {
  python3.15 -m venv .
  bin/python -m pip install --quiet -r "$1"
}

python_tests() {
  "$cache/$1/bin/python" -m pip download --quiet --no-deps --no-binary "${2%==*}" "$2"
  tar -xzf ./*.tar.gz --strip-components=1 --wildcards '*/t/__init__.py' '*/t/integration'
  printf '[pytest]\npython_classes = test_*\n' > pytest.ini
  case $2 in
    amqp==*)
      sed -i -e '1i from kombu.utils.url import url_to_parts' \
        -e "s|^    host = f'.*|    url = url_to_parts(os.environ['AMQP_URL'])|" \
        -e "s|host=host, vhost|f'{url.hostname}:{url.port}', url.username, url.password, vhost|" \
        t/integration/test_rmq.py
      ;;
    kombu==*)
      sed -i "s|f.pyamqp://{hostname}:{port}.|os.environ['AMQP_URL']|" t/integration/test_py_amqp.py
      ;;
  esac
}

jars() {
  mvn --batch-mode --quiet --file "$1" dependency:copy-dependencies -DoutputDirectory="$PWD"
}

# Asks the system's own mirrors, and leaves its lists of packages as they are.
debian_source() {
  local file apt=(apt-get -qq -o Dir::Etc::SourceList=/dev/null -o Dir::Etc::SourceParts="$PWD/parts"
    -o Dir::State::Lists="$PWD/lists" -o Dir::Cache="$PWD")
  mkdir -p parts lists/partial
  for file in /etc/apt/sources.list /etc/apt/sources.list.d/{debian,ubuntu}.sources; do
    if [[ -f $file ]]; then sed -E 's/^(Types: )?deb( |$)/\1deb-src\2/' "$file" > "parts/${file##*/}"; fi
  done
  "${apt[@]}" update
  "${apt[@]}" source --download-only "$1"
  rm -r lists
}

# Maven has no jar of these tests.
java_tests() {
  local tests=src/test/java/com/rabbitmq/client/test
  tar -xzf "$cache/java-sources/rabbitmq-java-client_5.0.0.orig.tar.gz" --strip-components=1
  sed -E -i -e 's/(new|extends) ConnectionFactory\b/\1 judge.Target/' \
    -e 's/"localhost", AMQP.PROTOCOL.PORT/judge.Target.FIRST.getHost(), judge.Target.FIRST.getPort()/' \
    -e 's/setHost\("localhost"\)/setHost(judge.Target.SECOND.getHost())/' \
    -e 's/setPort\(5673\)/setPort(judge.Target.SECOND.getPort())/' \
    -e 's/loginOk\(("(AMQ)?PLAIN"), .*/loginOk(\1, judge.Target.responses(\1));/' \
    $tests/*.java $tests/{functional,server}/*.java
  rm $tests/functional/{FunctionalTests,ConnectionRecovery,Policies}.java
  javac -nowarn -proc:none -encoding UTF-8 -cp "$cache/java-jars/*" -sourcepath src/test/java -d classes \
    "$@" $tests/functional/*.java \
    $tests/server/{AlternateExchangeEquivalence,PriorityQueues,XDeathHeaderGrowth}.java
}

go_tests() {
  local module=github.com/rabbitmq/amqp091-go@$1
  go mod download "$module"
  cp -r --no-preserve=mode "$(go env GOMODCACHE)/$module/." .
  # Three tests check nothing unless the product has this name.
  sed -i 's/== "RabbitMQ"/!= ""/' integration_test.go
  sed -i 's/conf := defaultConfig()/conf := Config{Locale: defaultLocale}/' integration_test.go
  go test -c -vet=off -tags integration -o tests
}

go_program() {
  cp "$@" .
  go build -mod=mod -o program
}

# Builds a copy, so that the checkout gets no lock file.
rust_program() {
  cp "$@" .
  CARGO_TARGET_DIR=$cache/crates cargo build --quiet
}
