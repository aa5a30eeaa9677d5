<template>
  <button v-for="action in actions" :key="action" @click="action(order)" />
  <button @click="applyCoupon" />
  <button @click="printLabel" />
  <button @click="step += 1" />
</template>

<script setup>
import { ref, watch } from "vue";
import { actions } from "./cart.js";

const order = {};
const step = ref(0);

function applyCoupon() {
  order.coupon = JSON.parse(order.code); // bug: applyCoupon
}

const printLabel = () => {
  document.title = order.parcel.code; // bug: printLabel
};

function onStep() {
  document.title = order.buyer.name; // bug: onStep
}

watch(step, onStep);
</script>
