// The test application for KafkaJS: see ../README.md.
/* global process, require */

const { appendFileSync } = require('node:fs');
const { setTimeout: sleep } = require('node:timers/promises');
const { Kafka, Partitioners } = require('kafkajs');

const [shape, mistake] = process.argv.slice(2);
const kafka = new Kafka({
  clientId: 'service',
  brokers: process.env.BOOTSTRAP_SERVERS.split(','),
  // KafkaJS asks a random broker for metadata, which can be the one that hangs several times in a row.
  ...(mistake === 'short-timeouts' && { requestTimeout: 500, retry: { retries: 100, maxRetryTime: 100 } }),
});
const idempotent = { idempotent: true, maxInFlightRequests: 1 };
const settings = {
  defaults: {},
  'no-idempotence': { retry: { retries: 20 } },
  'weak-acks': {},
  'short-timeouts': { ...idempotent, metadataMaxAge: 1000 },
  'no-retries': { retry: { retries: 0 } },
}[mistake] ?? idempotent;

const note = (what, key) => appendFileSync(`${process.env.JANUS_LAB_DIR}/journal`, `${what} ${key} ${Date.now()}\n`);

async function connectProducer(config) {
  const producer = kafka.producer({ createPartitioner: Partitioners.DefaultPartitioner, ...config });
  await producer.connect();
  return producer;
}

// When a request that spans partitions is retried, KafkaJS skips the brokers that have answered, and with them the
// records whose partition has moved there. So each record is sent alone.
async function sendEach(sender, { topic, messages }) {
  for (const message of messages) await sender.send({ topic, messages: [message] });
}

// Resolves when the consumer has crashed and does not restart.
async function consume(groupId, topic, handle, config = {}) {
  const consumer = kafka.consumer({ groupId, maxWaitTimeInMs: 500, ...config });
  const crash = new Promise(resolve => consumer.on(consumer.events.CRASH, it => it.payload.restart || resolve()));
  await consumer.connect();
  await consumer.subscribe({ topic, ...(mistake !== 'latest' && { fromBeginning: true }) });
  await consumer.run({
    autoCommit: shape === 'mailer',
    eachBatch: ({ batch: { messages, partition } }) => {
      messages.forEach(it => note('processed', it.key));
      const offset = String(Number(messages.at(-1).offset) + 1);
      const commit = () => consumer.commitOffsets([{ topic, partition, offset }]).catch(console.error);
      const invoices = { topic: 'invoices', messages: messages.map(it => ({ key: it.key, value: 'billed' })) };
      return handle({ consumer, commit, invoices, offsets: [{ topic, partitions: [{ partition, offset }] }] });
    },
  });
  await crash;
}

async function produce() {
  const producer = await connectProducer(settings);
  for (let number = 0; ; number++) {
    const key = `${process.pid}-${number}`;
    note('sent', key);
    await producer.send({ topic: 'events', messages: [{ key, value: key }], ...(mistake === 'weak-acks' && { acks: 1 }) })
      .then(() => note('acked', key), () => note('failed', key));
    await sleep(20);
  }
}

function mailer() {
  let idle;
  consume('mailer', 'events', async ({ consumer }) => {
    clearTimeout(idle);
    if (mistake === 'gives-up') idle = setTimeout(() => consumer.disconnect(), 2000);
  });
  return produce();
}

async function pipeline() {
  const producer = await connectProducer(settings);
  await consume('billing', 'orders', async ({ commit, invoices }) => {
    if (mistake === 'commit-first') await commit();
    await sendEach(producer, invoices);
    if (mistake !== 'commit-first') await commit();
  });
  process.exit(1);
}

async function copyInTransactions() {
  const producer = await connectProducer({ ...idempotent, transactionalId: 'billing' });
  const copy = async ({ commit, invoices, offsets }) => {
    const transaction = await producer.transaction();
    await sendEach(transaction, invoices);
    if (mistake !== 'offsets-outside') await transaction.sendOffsets({ consumerGroupId: 'billing', topics: offsets });
    await transaction.commit();
    if (mistake === 'offsets-outside') await commit();
  };
  await consume('billing', 'orders', copy, { retry: { retries: 0, restartOnFailure: async () => false } });
  await producer.disconnect();
}

async function transactions() {
  for (;;) await copyInTransactions().catch(console.error);
}

({ producer: produce, mailer, pipeline, transactions })[shape]();
