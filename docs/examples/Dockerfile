# docker build --tag threefold --file docs/examples/Dockerfile .    (from the project's root, with BuildKit)
# One image for all programs: the arguments of a container are a module and its options, such as `scripts.cli serve`.

FROM python:3.11-slim AS build
WORKDIR /opt/threefold
COPY .ci/requirements.txt .ci/requirements.txt
RUN python -m venv .venv \
    && .venv/bin/pip install --no-cache-dir --only-binary :all: --require-hashes --requirement .ci/requirements.txt
COPY common common
COPY facade facade
COPY nodes nodes
COPY registry registry
COPY scripts scripts
COPY config.toml LICENSE ./
# The name of the class-data archive depends on the modification times of Java and the jar, and image layers round
# times to whole seconds. Round them first, or the archive would not be found in the finished image.
ENV XDG_CACHE_HOME=/opt/threefold/cache
RUN .venv/bin/python -c "from nodes.hazelcast import java; java.find()" \
    && find .venv cache ! -type l \( -name release -o -name '*.jar' \) -exec touch --date=@1767225600 {} +
# Without Java or the jar this fails, and so does the build.
RUN .venv/bin/python -m scripts.prepare && .venv/bin/python -m compileall -q common facade nodes registry scripts

FROM python:3.11-slim
# The numbers are fixed, because files in volumes belong to them. New named volumes take the owner of /data.
RUN groupadd --gid 10001 threefold \
    && useradd --uid 10001 --gid 10001 --no-create-home --home-dir /nonexistent --shell /usr/sbin/nologin threefold \
    && install --directory --owner=threefold --group=threefold --mode=0700 /data
COPY --from=build /opt/threefold /opt/threefold
WORKDIR /opt/threefold
ENV PATH=/opt/threefold/.venv/bin:$PATH \
    XDG_CACHE_HOME=/opt/threefold/cache \
    THREEFOLD_CONFIG=/etc/threefold/config.toml \
    PYTHONDONTWRITEBYTECODE=1
USER 10001:10001
EXPOSE 5000
STOPSIGNAL SIGTERM
# Checks the facade and, beside `serve`, the logging node. For another program, set THREEFOLD_ADDRESS to its host:port.
HEALTHCHECK --interval=5s --timeout=5s --start-period=60s --retries=3 \
    CMD ["python", "-m", "scripts.launcher.ping"]
# No shell: signals reach the program. Each program sets its umask itself.
ENTRYPOINT ["python", "-m"]
CMD ["facade", "--config", "/etc/threefold/config.toml"]
