# From the top of the repository: docker build -f deploy/Dockerfile -t alder:0.5.0 .
FROM python:3.14-slim AS build
WORKDIR /source
COPY pyproject.toml README.md deploy/constraints.txt ./
COPY aggregator aggregator
COPY alder alder
COPY alder_common alder_common
COPY alder_log alder_log
COPY alder_server alder_server
COPY controller controller
COPY upgrade upgrade
COPY leaf leaf
COPY tailer tailer
RUN python -m venv /opt/alder && /opt/alder/bin/pip install --no-cache-dir -c constraints.txt .
# Otherwise each new container would compile the loops again.
RUN /opt/alder/bin/python -P -m alder_server.compile --install

FROM python:3.14-slim
COPY --from=build /opt/alder /opt/alder
RUN useradd --uid 10001 --user-group --home-dir /data alder && install -d -o alder -g alder /data
ENV PATH=/opt/alder/bin:$PATH XDG_CACHE_HOME=/tmp
USER 10001:10001
WORKDIR /data
EXPOSE 7700
ENTRYPOINT ["alder"]
CMD ["serve", "--data", "/data", "--listen", "0.0.0.0:7700", "--auth", "required"]
